// FlashInfer's top-k. Segments with lengths of their own have two forms: one writes indices only, which is
// less work than the others do; the other takes k up to 2,048. A prefill calls its transforms.
#include <flashinfer/math.cuh>
#include <flashinfer/topk.cuh>

#include "prefill.cuh"

namespace sampling = flashinfer::sampling;
using sampling::TopKTieBreak;

struct Contract {
    const char* name;
    bool deterministic;
    TopKTieBreak tie_break;
    bool sorted;
};
const Contract CONTRACTS_OFFERED[] = {
    {"nondet", false, TopKTieBreak::None, false},        {"det", true, TopKTieBreak::None, false},
    {"smaller", true, TopKTieBreak::Small, false},       {"nondet-sorted", false, TopKTieBreak::None, true},
    {"smaller-stable", true, TopKTieBreak::Small, true},
};

constexpr size_t STATE_BYTES = 1 << 20;

enum class Form { Rows, RaggedIndices, RaggedPairs };

template <class T>
double run(const Shape& shape, Contract contract, Form form, std::string& fault_found) {
    Buffers<T> buffers(shape);
    if (buffers.make() < 0) {
        return -1;
    }
    void* state;
    int* offsets;
    TRY(cudaMalloc(&state, STATE_BYTES));
    TRY(cudaMemset(state, 0, STATE_BYTES));
    TRY(cudaMalloc(&offsets, shape.segments * sizeof(int)));
    TRY(cudaMemset(offsets, 0, shape.segments * sizeof(int)));
    auto row_states = static_cast<sampling::RadixRowState*>(state);
    bool deterministic = contract.deterministic, sorted = contract.sorted;
    TopKTieBreak tie_break = contract.tie_break;
    uint32_t rows = shape.segments, k = shape.k, length = shape.length;
    auto call = [&](int rotation, cudaStream_t stream) -> cudaError_t {
        T* input = buffers.input(rotation);
        int* lengths = buffers.lengths_of(rotation);
        switch (form) {
            case Form::Rows:
                return sampling::TopKDispatch<T, int>(input, buffers.indices, buffers.keys, rows, k, length,
                                                      row_states, sorted, deterministic, tie_break, stream);
            case Form::RaggedIndices:
                return sampling::TopKRaggedTransformDispatch<T, int>(input, buffers.indices, offsets, lengths,
                                                                     nullptr, rows, k, length, row_states,
                                                                     deterministic, tie_break, stream);
            default:
                return sampling::FilteredTopK<T, int>(input, buffers.indices, buffers.keys, lengths, rows, k,
                                                      length, deterministic, tie_break, stream);
        }
    };
    double time = time_graph(buffers.rotations, call);
    if (time >= 0) {
        fault_found = fault(buffers, form == Form::RaggedIndices ? Writes::Indices : Writes::Pairs);
    }
    cudaFree(state);
    cudaFree(offsets);
    return time;
}

void list(const Shape& shape, std::vector<Measurement>& all) {
    auto add = [&](const Contract& contract, Form form) {
        std::string name = form == Form::RaggedIndices ? "flashinfer-index-" : "flashinfer-pairs-";
        name += contract.name;
        bool is_f32 = shape.dtype == "f32";
        if (!is_f32 && shape.dtype != "bf16") {
            return skip(name, shape, "key type");
        }
        bool limited =
            contract.tie_break != TopKTieBreak::None || contract.sorted || form == Form::RaggedPairs;
        if (limited && shape.k > long(sampling::FILTERED_TOPK_MAX_K)) {
            return skip(name, shape, "takes k up to 2048");
        }
        auto run_it = is_f32 ? run<float> : run<bf16>;
        all.push_back(
            {name, shape, [=](std::string& fault) { return run_it(shape, contract, form, fault); }});
    };
    for (const Contract& contract : CONTRACTS_OFFERED) {
        if (!arguments.wants(contract.name)) {
            continue;
        }
        if (!arguments.is_ragged()) {
            add(contract, Form::Rows);
        } else if (!contract.sorted) {
            add(contract, Form::RaggedIndices);
            add(contract, Form::RaggedPairs);
        }
    }
}

void prefill(const Contract& contract, const Prefill& of) {
    // The kernels leave it zeroed. The first call is not captured.
    static void* state = to_device(std::vector<int>(STATE_BYTES / sizeof(int))).release();
    if (!state) {
        throw std::runtime_error("no memory for the rows' states");
    }
    auto states = static_cast<sampling::RadixRowState*>(state);
    uint32_t rows = of.shape.segments, k = of.shape.k, length = of.shape.length;
    cudaError_t status;
    if (of.table) {
        using Pages = sampling::ConfigurablePageTableKernelPolicy<int>;
        // By default a row's pages would begin at its start, too.
        int* first_pages = of.zeros;
        status = sampling::TopKPageTableTransformDispatch<float, int, Pages>(
            of.scores, of.indices, of.table, pages_of(of.shape), of.lengths, of.starts, of.row_map, rows, k,
            length, states, contract.deterministic, contract.tie_break, of.stream, false, first_pages,
            Pages(nullptr, length, __builtin_ctzl(PAGE_SIZE)));
    } else {
        status = sampling::TopKRaggedTransformDispatch<float, int>(
            of.scores, of.indices, of.zeros, of.lengths, of.starts, rows, k, length, states,
            contract.deterministic, contract.tie_break, of.stream);
    }
    if (status != cudaSuccess) {
        throw std::runtime_error(cudaGetErrorString(status));
    }
}

void list_prefills(const Shape& shape, std::vector<Measurement>& all) {
    for (const Contract& contract : CONTRACTS_OFFERED) {
        if (arguments.wants(contract.name) && !contract.sorted) {
            std::string name = std::string("flashinfer-index-") + contract.name;
            auto call = [=](const Prefill& of) {
                prefill(contract, of);
            };
            add_prefill(all, name, shape, false, call);
            add_prefill(all, name, shape, true, call);
        }
    }
}

int main(int count, char** values) {
    return run_program(count, values, Lists{{SELECTIONS, list}, {PREFILLS, list_prefills}});
}
