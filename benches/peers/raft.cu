// RAFT's select_k, for f32 keys. Its temporary allocations cannot be captured, so it is timed without a
// graph, with one handle for all calls. Of its algorithms the radix search is the only one that takes
// lengths.
#include <raft/core/resource/cuda_stream.hpp>
#include <raft/core/resources.hpp>
#include <raft/matrix/select_k.cuh>
#include <rmm/mr/cuda_memory_resource.hpp>
#include <rmm/mr/per_device_resource.hpp>
#include <rmm/mr/pool_memory_resource.hpp>

#include "rows.hpp"
#include "timing.cuh"

double run(const Shape& shape, std::string& fault_found) {
    constexpr size_t POOL_BYTES = size_t(8) << 30;
    static rmm::mr::cuda_memory_resource device_memory;
    static rmm::mr::pool_memory_resource pool{device_memory, POOL_BYTES};
    rmm::mr::set_current_device_resource(pool);
    Buffers<float> buffers(shape);
    if (buffers.make() < 0) {
        return -1;
    }
    cudaStream_t stream;
    TRY(cudaStreamCreate(&stream));
    // Not the usual handle, which needs the headers of cuBLAS and cuSOLVER.
    raft::resources handle;
    raft::resource::set_cuda_stream(handle, cuda::stream_ref{stream});
    bool ragged = arguments.is_ragged();
    auto algorithm = ragged ? raft::matrix::SelectAlgo::kRadix11bits : raft::matrix::SelectAlgo::kAuto;
    auto call_all = [&] {
        for (int i = 0; i < buffers.rotations; i++) {
            raft::matrix::detail::select_k<float, int>(
                handle, buffers.input(i), nullptr, shape.segments, shape.length, shape.k, buffers.keys,
                buffers.indices, false, false, algorithm, ragged ? buffers.lengths_of(i) : nullptr);
        }
        return cudaGetLastError();
    };
    TRY(call_all());
    TRY(cudaStreamSynchronize(stream));
    double time = time_runs(stream, buffers.rotations, call_all);
    if (time >= 0) {
        fault_found = fault(buffers, Writes::Pairs);
    }
    cudaStreamDestroy(stream);
    return time;
}

void list(const Shape& shape, std::vector<Measurement>& all) {
    if (!arguments.wants("nondet")) {
        return;
    }
    std::string name = "raft-pairs-nondet";
    if (shape.dtype != "f32") {
        skip(name, shape, "key type");
    } else {
        all.push_back({name, shape, [=](std::string& fault) { return run(shape, fault); }});
    }
}

int main(int count, char** values) {
    return run_program(count, values, list);
}
