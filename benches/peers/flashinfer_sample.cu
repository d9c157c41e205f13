// FlashInfer's side of the jobs of `gpu-bench` that take logits, with their numbers. Its softmax stands in
// for torch's, and applies the temperature.
//
// sample        the kernels that `top_k_top_p_sampling_from_logits` chooses; without top-k `softmax` and
//               `top_p_sampling_from_probs`
// sample-unfiltered
//               `sampling_from_logits`, which takes no temperature
// sample-joint  `softmax` and `top_k_top_p_sampling_from_probs` in the joint order, as SGLang calls it
// filter        `softmax` and `top_p_renorm_probs`; with a top-k `top_k_mask_logits` before them
#include <flashinfer/air_top_p.cuh>
#include <flashinfer/sampling.cuh>

#include "rows.hpp"
#include "timing.cuh"

namespace sampling = flashinfer::sampling;

constexpr float TEMPERATURE = 0.8, TOP_P = 0.95;

__global__ void ranks_to_tokens(int* drawn, const int* candidates, uint32_t k) {
    drawn[blockIdx.x] = candidates[size_t(blockIdx.x) * k + drawn[blockIdx.x]];
}

enum class Job { Sample, SampleUnfiltered, SampleJoint, Filter };

// The least logit that survives among the k best, if top-p is `share` of the `among` best.
float least_survivor(std::vector<float> logits, long k, long among, double share) {
    std::sort(logits.rbegin(), logits.rend());
    auto weight = [&](long rank) {
        return exp(double(logits[rank] - logits[0]) / TEMPERATURE);
    };
    double total = 0;
    for (long rank = 0; rank < among; rank++) {
        total += weight(rank);
    }
    long last = 0;
    for (double sum = weight(0); last + 1 < k && sum < share * total;) {
        sum += weight(++last);
    }
    return logits[last];
}

// What is wrong with a row's token, or with its probabilities after the filter. Top-p may be off by rounding.
std::string fault_of(Job job, const std::vector<float>& logits, long k, int token,
                     const std::vector<float>& kept) {
    long length = long(logits.size()), among = job == Job::SampleJoint ? length : k;
    if (job == Job::SampleUnfiltered) {
        return token >= 0 && token < length ? "" : "no token";
    }
    float may_survive = least_survivor(logits, k, among, TOP_P + 1e-3);
    if (job != Job::Filter) {
        bool survives = token >= 0 && token < length && logits[token] >= may_survive;
        return survives ? "" : "a token that does not survive";
    }
    float must_survive = least_survivor(logits, k, among, TOP_P - 1e-3);
    for (long i = 0; i < length; i++) {
        if (kept[i] > 0 ? logits[i] < may_survive : logits[i] > must_survive) {
            return "other tokens than the nucleus";
        }
    }
    return "";
}

// At least what `top_p_renorm_probs` allocates: a counter, two histograms and two buffers for each row.
size_t filter_workspace_bytes(size_t rows, size_t length) {
    return rows * (1024 + 2 * sizeof(float) * (sampling::air_top_p::NUM_BUCKETS + length + 256));
}

double run(Job job, const Shape& shape, std::string& fault) {
    constexpr size_t STATE_BYTES = 1 << 20;
    Buffers<float> buffers(shape);
    if (buffers.make() < 0) {
        return -1;
    }
    uint32_t rows = shape.segments, k = shape.k, length = shape.length;
    float *masked, *probabilities;
    int* drawn;
    bool* is_valid;
    sampling::RadixRowState* states;
    void *workspace, *filter_workspace;
    TRY(cudaMalloc(&masked, size_t(rows) * length * sizeof(float)));
    TRY(cudaMalloc(&probabilities, size_t(rows) * length * sizeof(float)));
    TRY(cudaMalloc(&drawn, rows * sizeof(int)));
    TRY(cudaMalloc(&is_valid, rows));
    TRY(cudaMalloc(&states, STATE_BYTES));
    TRY(cudaMemset(states, 0, STATE_BYTES));
    TRY(cudaMalloc(&workspace, STATE_BYTES));
    TRY(cudaMalloc(&filter_workspace, filter_workspace_bytes(rows, length)));
    TRY(cudaDeviceSynchronize());
    // The softmax has read the masked logits when the filter writes.
    float* kept = masked;
    bool selects = job == Job::Sample && k <= 256 && k < length && length >= 65536;
    auto call = [&](int rotation, cudaStream_t stream) -> cudaError_t {
        float* logits = buffers.input(rotation);
        if (job == Job::SampleUnfiltered) {
            return sampling::SamplingFromLogits<float, int>(logits, drawn, nullptr, rows, length, true, nullptr,
                                                            1, nullptr, 0, stream);
        }
        uint32_t width = selects ? k : length;
        if (selects) {
            FLASHINFER_CUDA_CALL((sampling::TopKDispatch<float, int>(logits, buffers.indices, buffers.keys,
                                                                     rows, k, length, states, true, true,
                                                                     sampling::TopKTieBreak::None, stream)));
            logits = buffers.keys;
        } else if (k < length && job != Job::SampleJoint) {
            FLASHINFER_CUDA_CALL((sampling::RadixTopKMaskLogitsMultiCTA<float, int>(
                logits, masked, nullptr, rows, k, length, states, stream)));
            logits = masked;
        }
        FLASHINFER_CUDA_CALL(sampling::OnlineSoftmax<float>(
            logits, probabilities, rows, width, nullptr, TEMPERATURE, workspace, STATE_BYTES, false, stream));
        if (job == Job::Filter) {
            return sampling::air_top_p::AirTopPRenormProb<false, float>(
                probabilities, kept, nullptr, rows, TOP_P, length, filter_workspace, stream);
        }
        if (job == Job::SampleJoint) {
            return sampling::TopKTopPSamplingFromProb<float, int>(probabilities, nullptr, nullptr, drawn,
                                                                  is_valid, nullptr, rows, k, TOP_P, length,
                                                                  true, nullptr, 1, nullptr, 0, stream);
        }
        FLASHINFER_CUDA_CALL((
            sampling::TopPSamplingFromProb<float, int>(probabilities, drawn, is_valid, nullptr, nullptr, rows,
                                                       TOP_P, width, true, nullptr, 1, nullptr, 0, stream)));
        if (selects) {
            ranks_to_tokens<<<rows, 1, 0, stream>>>(drawn, buffers.indices, k);
        }
        return cudaGetLastError();
    };
    double time = time_graph(buffers.rotations, call);
    if (time >= 0) {
        std::vector<float> logits(length), last_kept(length);
        std::vector<int> token(1);
        TRY(download(logits, buffers.input(buffers.rotations - 1) + size_t(rows - 1) * length));
        TRY(download(token, drawn + rows - 1));
        TRY(download(last_kept, kept + size_t(rows - 1) * length));
        fault = fault_of(job, logits, k, token[0], last_kept);
    }
    for (void* buffer :
         std::vector<void*>{masked, probabilities, drawn, is_valid, states, workspace, filter_workspace}) {
        cudaFree(buffer);
    }
    return time;
}

void add(Job job, const std::string& name, const Shape& shape, std::vector<Measurement>& all) {
    if (shape.dtype != "f32" || shape.k < 1 || shape.k > shape.length) {
        return skip(name, shape, "takes f32, and k from 1 to the length");
    }
    if (job == Job::Filter && shape.length < sampling::air_top_p::NUM_BUCKETS) {
        return skip(name, shape, "has another kernel for so few tokens");
    }
    all.push_back({name, shape, [=](std::string& fault) { return run(job, shape, fault); }});
}

int main(int count, char** values) {
    Lists lists = {
        {"sample", [](auto& shape, auto& all) { add(Job::Sample, "flashinfer-sample", shape, all); }},
        {"sample-unfiltered",
         [](auto& shape, auto& all) {
             add(Job::SampleUnfiltered, "flashinfer-sample-unfiltered", shape, all);
         }},
        {"sample-joint",
         [](auto& shape, auto& all) { add(Job::SampleJoint, "flashinfer-sample-joint", shape, all); }},
        {"filter", [](auto& shape, auto& all) { add(Job::Filter, "flashinfer-filter", shape, all); }},
    };
    return run_program(count, values, lists);
}
