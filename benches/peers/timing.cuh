// The time of a call on the device.
#pragma once
#include "buffers.cuh"

inline double median(std::vector<double> values) {
    std::nth_element(values.begin(), values.begin() + values.size() / 2, values.end());
    return values[values.size() / 2];
}

// The median time of `run`, in microseconds, divided by `calls`; 5 to 30 runs, and no further one after 15
// ms. `time_of` in `benches/src/bin/gpu/measure.rs` has the same rule.
template <class Run>
double time_runs(cudaStream_t stream, int calls, Run run) {
    cudaEvent_t start, end;
    TRY(cudaEventCreate(&start));
    TRY(cudaEventCreate(&end));
    std::vector<double> times;
    for (double total = 0; times.size() < 5 || (times.size() < 30 && total < 15e3);) {
        float milliseconds;
        TRY(cudaEventRecord(start, stream));
        TRY(run());
        TRY(cudaEventRecord(end, stream));
        TRY(cudaStreamSynchronize(stream));
        TRY(cudaEventElapsedTime(&milliseconds, start, end));
        times.push_back(milliseconds * 1e3 / calls);
        total += milliseconds * 1e3;
    }
    cudaEventDestroy(start);
    cudaEventDestroy(end);
    return median(times);
}

// The median time of a call in microseconds. A CUDA graph holds one call for each input, so that the host's
// part does not count.
inline double time_graph(int rotations, const std::function<cudaError_t(int, cudaStream_t)>& call) {
    cudaStream_t stream;
    cudaGraph_t graph;
    cudaGraphExec_t executable;
    TRY(cudaStreamCreateWithFlags(&stream, cudaStreamNonBlocking));
    TRY(call(0, stream));
    TRY(cudaStreamSynchronize(stream));
    TRY(cudaStreamBeginCapture(stream, cudaStreamCaptureModeRelaxed));
    for (int i = 0; i < rotations; i++) {
        TRY(call(i, stream));
    }
    TRY(cudaStreamEndCapture(stream, &graph));
    TRY(cudaGraphInstantiate(&executable, graph, 0));
    TRY(cudaGraphLaunch(executable, stream));
    TRY(cudaStreamSynchronize(stream));
    double time = time_runs(stream, rotations, [&] { return cudaGraphLaunch(executable, stream); });
    cudaGraphExecDestroy(executable);
    cudaGraphDestroy(graph);
    cudaStreamDestroy(stream);
    return time;
}
