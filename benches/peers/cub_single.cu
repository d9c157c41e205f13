// CUB's DeviceTopK, for one segment. It selects any set: no other determinism compiles.
#include <cuda/__execution/determinism.h>
#include <cuda/__execution/output_ordering.h>
#include <cuda/__execution/require.h>
#include <cuda/std/__execution/env.h>

#include <cub/device/device_topk.cuh>
#include <cuda/iterator>

#include "rows.hpp"
#include "timing.cuh"

template <class T>
double run(const Shape& shape, std::string& fault_found) {
    namespace execution = cuda::execution;
    Buffers<T> buffers(shape);
    if (buffers.make() < 0) {
        return -1;
    }
    void* workspace = nullptr;
    size_t bytes = 0;
    auto call = [&](int rotation, cudaStream_t stream) -> cudaError_t {
        auto requirement =
            execution::require(execution::determinism::not_guaranteed, execution::output_ordering::unsorted);
        auto env = cuda::std::execution::env{requirement, cuda::stream_ref{stream}};
        return cub::DeviceTopK::MaxPairs(workspace, bytes, buffers.input(rotation), buffers.keys,
                                         cuda::make_counting_iterator(0), buffers.indices,
                                         uint32_t(shape.length), uint32_t(shape.k), env);
    };
    TRY(call(0, nullptr));
    TRY(cudaMalloc(&workspace, std::max<size_t>(bytes, 1)));
    double time = time_graph(buffers.rotations, call);
    if (time >= 0) {
        fault_found = fault(buffers, Writes::Pairs);
    }
    cudaFree(workspace);
    return time;
}

void list(const Shape& shape, std::vector<Measurement>& all) {
    bool is_f32 = shape.dtype == "f32";
    if (shape.segments != 1 || arguments.is_ragged() || (!is_f32 && shape.dtype != "bf16")) {
        return;
    }
    if (!arguments.wants("nondet")) {
        return;
    }
    auto run_it = is_f32 ? run<float> : run<bf16>;
    all.push_back(
        {"cub-single-pairs-nondet", shape, [=](std::string& fault) { return run_it(shape, fault); }});
}

int main(int count, char** values) {
    return run_program(count, values, list);
}
