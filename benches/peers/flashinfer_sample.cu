// FlashInfer's sampling from logits, with the numbers of `gpu-bench --job sample`. It launches the kernels
// that `top_k_top_p_sampling_from_logits` chooses, or without top-k `softmax` and
// `top_p_sampling_from_probs`. FlashInfer's softmax stands in for torch's, and applies the temperature.
#include <flashinfer/sampling.cuh>

#include "rows.hpp"
#include "timing.cuh"

namespace sampling = flashinfer::sampling;

constexpr float TEMPERATURE = 0.8, TOP_P = 0.95;

__global__ void ranks_to_tokens(int* drawn, const int* candidates, uint32_t k) {
    drawn[blockIdx.x] = candidates[size_t(blockIdx.x) * k + drawn[blockIdx.x]];
}

// Whether the token is one of the k best, and within the nucleus up to rounding.
bool survives(std::vector<float> logits, long k, int token) {
    if (token < 0 || token >= long(logits.size())) {
        return false;
    }
    float own = logits[token];
    std::sort(logits.rbegin(), logits.rend());
    double before = 0, total = 0;
    for (long rank = 0; rank < k; rank++) {
        double weight = exp(double(logits[rank] - logits[0]) / TEMPERATURE);
        before += logits[rank] > own ? weight : 0;
        total += weight;
    }
    return own >= logits[k - 1] && before < (TOP_P + 1e-3) * total;
}

double run(const Shape& shape, std::string& fault) {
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
    void* workspace;
    TRY(cudaMalloc(&masked, size_t(rows) * length * sizeof(float)));
    TRY(cudaMalloc(&probabilities, size_t(rows) * length * sizeof(float)));
    TRY(cudaMalloc(&drawn, rows * sizeof(int)));
    TRY(cudaMalloc(&is_valid, rows));
    TRY(cudaMalloc(&states, STATE_BYTES));
    TRY(cudaMemset(states, 0, STATE_BYTES));
    TRY(cudaMalloc(&workspace, STATE_BYTES));
    TRY(cudaDeviceSynchronize());
    bool selects = k <= 256 && k < length && length >= 65536;
    auto call = [&](int rotation, cudaStream_t stream) -> cudaError_t {
        float* logits = buffers.input(rotation);
        uint32_t width = selects ? k : length;
        if (selects) {
            FLASHINFER_CUDA_CALL((sampling::TopKDispatch<float, int>(logits, buffers.indices, buffers.keys,
                                                                     rows, k, length, states, true, true,
                                                                     sampling::TopKTieBreak::None, stream)));
            logits = buffers.keys;
        } else if (k < length) {
            FLASHINFER_CUDA_CALL((sampling::RadixTopKMaskLogitsMultiCTA<float, int>(
                logits, masked, nullptr, rows, k, length, states, stream)));
            logits = masked;
        }
        FLASHINFER_CUDA_CALL(sampling::OnlineSoftmax<float>(
            logits, probabilities, rows, width, nullptr, TEMPERATURE, workspace, STATE_BYTES, false, stream));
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
        std::vector<float> logits(length);
        std::vector<int> token(1);
        TRY(download(logits, buffers.input(buffers.rotations - 1) + size_t(rows - 1) * length));
        TRY(download(token, drawn + rows - 1));
        fault = survives(logits, k, token[0]) ? "" : "a token that does not survive";
    }
    for (void* buffer : std::vector<void*>{masked, probabilities, drawn, is_valid, states, workspace}) {
        cudaFree(buffer);
    }
    return time;
}

void list(const Shape& shape, std::vector<Measurement>& all) {
    const std::string name = "flashinfer-sample";
    if (shape.dtype != "f32" || shape.k < 1 || shape.k > shape.length) {
        return skip(name, shape, "takes f32, and k from 1 to the length");
    }
    all.push_back({name, shape, [=](std::string& fault) { return run(shape, fault); }});
}

int main(int count, char** values) {
    return run_program(count, values, list, Launches::Plain, "sample");
}
