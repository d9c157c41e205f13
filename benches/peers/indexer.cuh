// The call of an indexer of sparse attention: lengths on the device, and indices with -1 behind them.
#pragma once
#include <memory>

#include "timing.cuh"

// Device memory that is freed at the end of its scope.
using DeviceMemory = std::unique_ptr<void, cudaError_t (*)(void*)>;

// A copy of `numbers` on the device; null if that fails, which `last_error` then says.
inline DeviceMemory to_device(const std::vector<int>& numbers) {
    void* memory = nullptr;
    size_t bytes = numbers.size() * sizeof(int);
    bool fails = failed(cudaMalloc(&memory, bytes), "cudaMalloc") ||
                 failed(cudaMemcpy(memory, numbers.data(), bytes, cudaMemcpyHostToDevice), "cudaMemcpy") ||
                 failed(cudaDeviceSynchronize(), "cudaMemcpy");
    return {fails ? nullptr : memory, cudaFree};
}

// Times `call`, which throws if it fails, and checks a call on its own: dependent launches overlap, and all
// write to one buffer.
template <class T, class Call>
double time_indexer(const Buffers<T>& buffers, Call call, Writes writes, std::string& fault_found) {
    double time = time_graph(buffers.rotations, [&](int rotation, cudaStream_t stream) {
        call(rotation, stream);
        return cudaGetLastError();
    });
    if (time < 0) {
        return time;
    }
    TRY(cudaMemset(buffers.indices, 0x7F, buffers.shape.segments * buffers.shape.k * sizeof(int)));
    TRY(cudaDeviceSynchronize());
    call(buffers.rotations - 1, nullptr);
    TRY(cudaDeviceSynchronize());
    fault_found = fault(buffers, writes);
    return time;
}
