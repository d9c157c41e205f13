// The top-k of vLLM's indexer. Its operators choose their kernels themselves; the choice between them is that
// of its backend "auto" (`indexer_topk.py`). They have no page table and no dependent launch.
#include "prefill.cuh"
#include "vllm/ops.h"

using torch::headeronly::ScalarType;
using torch::stable::Tensor;

template <class T>
double run(const Shape& shape, std::string& fault_found) {
    constexpr long WORKSPACE_BYTES = 1 << 20, MOST_COOPERATIVE_ROWS = 64;
    Buffers<T> buffers(shape);
    if (buffers.make() < 0) {
        return -1;
    }
    DeviceMemory memory = to_device(std::vector<int>(WORKSPACE_BYTES / sizeof(int)));
    if (!memory) {
        return -1;
    }
    long rows = shape.segments;
    bool is_cooperative = rows <= MOST_COOPERATIVE_ROWS && shape.length * sizeof(T) % 16 == 0;
    auto call = [&](int rotation, cudaStream_t stream) {
        current_stream = stream;
        ScalarType type = std::is_same_v<T, float> ? ScalarType::Float : ScalarType::BFloat16;
        Tensor scores{buffers.input(rotation), type, {rows, shape.length}};
        Tensor lengths{buffers.lengths_of(rotation), ScalarType::Int, {rows}};
        Tensor indices{buffers.indices, ScalarType::Int, {rows, shape.k}};
        Tensor workspace{memory.get(), ScalarType::Byte, {WORKSPACE_BYTES}};
        // vLLM's scheduler knows the longest row of a batch.
        auto first = buffers.lengths.begin() + rotation * rows;
        int longest = *std::max_element(first, first + rows);
        (is_cooperative ? cooperative_topk : persistent_topk)(scores, lengths, indices, workspace, shape.k,
                                                              longest);
    };
    return time_indexer(buffers, call, Writes::Filled, fault_found);
}

void list(const Shape& shape, std::vector<Measurement>& all) {
    bool is_f32 = shape.dtype == "f32";
    bool is_served =
        (is_f32 || shape.dtype == "bf16") && (shape.k == 512 || shape.k == 1024 || shape.k == 2048);
    if (is_served && arguments.wants("nondet") && arguments.wants_raw) {
        auto run_it = is_f32 ? run<float> : run<bf16>;
        all.push_back(
            {"vllm-index-nondet+fill", shape, [=](std::string& fault) { return run_it(shape, fault); }});
    }
}

void prefill(const Prefill& of) {
    const auto& [_, rows, length, k] = of.shape;
    current_stream = of.stream;
    Tensor scores{of.scores, ScalarType::Float, {rows, length}},
        indices{of.indices, ScalarType::Int, {rows, k}};
    Tensor starts{of.starts, ScalarType::Int, {rows}}, ends{of.ends, ScalarType::Int, {rows}};
    top_k_per_row_prefill(scores, starts, ends, indices, rows, length, 1, k);
}

void list_prefills(const Shape& shape, std::vector<Measurement>& all) {
    if (arguments.wants("nondet")) {
        add_prefill(all, "vllm-index-nondet", shape, false, prefill);
    }
}

int main(int count, char** values) {
    return run_program(count, values, Lists{{SELECTIONS, list}, {PREFILLS, list_prefills}});
}
