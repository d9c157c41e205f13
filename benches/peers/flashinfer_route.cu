// FlashInfer's fused router of DeepSeek-V3, with the numbers of `gpu-bench --job route`.
#include <fused_moe/noAuxTcKernels.cu>

#include "rows.hpp"
#include "timing.cuh"

constexpr float WEIGHT_SUM = 2.5;

long groups_of(const Shape& shape) {
    return shape.length >= 256 ? 8 : 1;
}

float bias_of(long expert) {
    return float(expert % 7) / 100;
}

// What is wrong with the experts and weights of a token. Scores are compared, since close ones may swap.
template <class T>
std::string fault_of_token(const Shape& shape, const std::vector<T>& logits, const std::vector<int>& experts,
                           const std::vector<T>& weights) {
    auto biased = [&](long expert) {
        return 1 / (1 + exp(-double(logits[expert]))) + bias_of(expert);
    };
    long groups = groups_of(shape), size = shape.length / groups;
    std::vector<std::vector<double>> of_groups(groups);
    for (long expert = 0; expert < groups * size; expert++) {
        of_groups[expert / size].push_back(biased(expert));
    }
    for (auto& scores : of_groups) {
        std::sort(scores.rbegin(), scores.rend());
    }
    std::sort(of_groups.begin(), of_groups.end(), [](auto& a, auto& b) { return a[0] + a[1] > b[0] + b[1]; });
    std::vector<double> eligible;
    for (long group = 0; group < (groups + 1) / 2; group++) {
        eligible.insert(eligible.end(), of_groups[group].begin(), of_groups[group].end());
    }
    std::sort(eligible.rbegin(), eligible.rend());
    double sum = 0;
    for (long rank = 0; rank < shape.k; rank++) {
        if (experts[rank] < 0 || experts[rank] >= shape.length ||
            fabs(biased(experts[rank]) - eligible[rank]) > 1e-3) {
            return "other experts than the best";
        }
        sum += double(weights[rank]);
    }
    return fabs(sum - WEIGHT_SUM) < 0.05 ? "" : "weights of another sum";
}

template <class T>
double run(const Shape& shape, std::string& fault) {
    Buffers<T> buffers(shape);
    if (buffers.make() < 0) {
        return -1;
    }
    float* bias;
    std::vector<float> biases;
    for (long expert = 0; expert < shape.length; expert++) {
        biases.push_back(bias_of(expert));
    }
    TRY(cudaMalloc(&bias, shape.length * sizeof(float)));
    TRY(cudaMemcpy(bias, biases.data(), shape.length * sizeof(float), cudaMemcpyHostToDevice));
    long groups = groups_of(shape);
    double time = time_graph(buffers.rotations, [&](int rotation, cudaStream_t stream) {
        tensorrt_llm::kernels::invokeNoAuxTc<T, float, T, int32_t>(
            buffers.input(rotation), bias, buffers.keys, buffers.indices, shape.segments, shape.length,
            groups, (groups + 1) / 2, shape.k, WEIGHT_SUM, false, stream, nullptr);
        return cudaGetLastError();
    });
    cudaFree(bias);
    if (time >= 0) {
        std::vector<T> logits(shape.length), weights(shape.k);
        std::vector<int> experts(shape.k);
        long last = shape.segments - 1;
        TRY(download(logits, buffers.input(buffers.rotations - 1) + last * shape.length));
        TRY(download(experts, buffers.indices + last * shape.k));
        TRY(download(weights, buffers.keys + last * shape.k));
        fault = fault_of_token(shape, logits, experts, weights);
    }
    return time;
}

void list(const Shape& shape, std::vector<Measurement>& all) {
    const std::string name = "flashinfer-route";
    if (shape.dtype != "f32" && shape.dtype != "bf16") {
        return skip(name, shape, "key type");
    }
    if (shape.k > std::min(8L, shape.length) || shape.length < 2 || shape.length > 256) {
        return skip(name, shape, "takes k up to 8 of 2 to 256 experts");
    }
    auto run_it = shape.dtype == "f32" ? run<float> : run<bf16>;
    all.push_back({name, shape, [=](std::string& fault) { return run_it(shape, fault); }});
}

int main(int count, char** values) {
    return run_program(count, values, Lists{{"route", list}});
}
