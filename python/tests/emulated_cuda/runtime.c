// The functions of the CUDA runtime that torch calls, by the emulated driver: devices, memory, streams, events and
// graphs. NVIDIA's runtime cannot start on that driver, so `run.sh` preloads this file in front of it.
//
// The runtime's handles are the driver's, and so are the numbers of its errors.

#include <cuda.h>
#include <cuda_runtime_api.h>

// The header names a newer version than the emulated driver has.
#undef cuStreamGetCaptureInfo
CUresult cuStreamGetCaptureInfo(CUstream stream, CUstreamCaptureStatus *status, cuuint64_t *id);

#define TRY(call) \
    do { \
        cudaError_t error = (cudaError_t)(call); \
        if (error != cudaSuccess) return error; \
    } while (0)

// Devices

enum { MOST_DEVICES = 8 };
static CUcontext primary_contexts[MOST_DEVICES];

cudaError_t cudaGetDeviceCount(int *count) {
    TRY(cuInit(0));
    return (cudaError_t)cuDeviceGetCount(count);
}

cudaError_t cudaSetDevice(int device) {
    if (device < 0 || device >= MOST_DEVICES) return cudaErrorInvalidDevice;
    TRY(cuInit(0));
    if (!primary_contexts[device]) TRY(cuDevicePrimaryCtxRetain(&primary_contexts[device], device));
    return (cudaError_t)cuCtxSetCurrent(primary_contexts[device]);
}

static int has_context(void) {
    CUcontext context = NULL;
    return cuInit(0) == CUDA_SUCCESS && cuCtxGetCurrent(&context) == CUDA_SUCCESS && context;
}

cudaError_t cudaGetDevice(int *device) {
    *device = 0;
    return has_context() ? (cudaError_t)cuCtxGetDevice(device) : cudaSuccess;
}

// Makes a call of the driver. As in NVIDIA's runtime, a thread without a context first gets that of device 0.
#define IN_CONTEXT(call) (has_context() || cudaSetDevice(0) == cudaSuccess ? (cudaError_t)(call) : cudaErrorNoDevice)

// The one function of the driver that torch needs, and the emulated driver lacks.
CUresult cuDevicePrimaryCtxGetState(CUdevice device, unsigned *flags, int *is_active) {
    if (device < 0 || device >= MOST_DEVICES) return CUDA_ERROR_INVALID_DEVICE;
    *flags = 0;
    *is_active = primary_contexts[device] != NULL;
    return CUDA_SUCCESS;
}

cudaError_t cudaDeviceGetAttribute(int *value, enum cudaDeviceAttr attribute, int device) {
    return (cudaError_t)cuDeviceGetAttribute(value, (CUdevice_attribute)attribute, device);
}

cudaError_t cudaGetDeviceProperties(struct cudaDeviceProp *properties, int device) {
    *properties = (struct cudaDeviceProp){.warpSize = 32, .maxThreadsPerBlock = 1024};
    TRY(cuDeviceGetName(properties->name, sizeof properties->name, device));
    TRY(cuDeviceTotalMem(&properties->totalGlobalMem, device));
    TRY(cudaDeviceGetAttribute(&properties->major, cudaDevAttrComputeCapabilityMajor, device));
    TRY(cudaDeviceGetAttribute(&properties->minor, cudaDevAttrComputeCapabilityMinor, device));
    return cudaDeviceGetAttribute(&properties->multiProcessorCount, cudaDevAttrMultiProcessorCount, device);
}

cudaError_t cudaDeviceCanAccessPeer(int *can_access, int device, int peer) {
    *can_access = 0;
    return cudaSuccess;
}

cudaError_t cudaDeviceSynchronize(void) { return IN_CONTEXT(cuCtxSynchronize()); }

cudaError_t cudaDriverGetVersion(int *version) { return (cudaError_t)cuDriverGetVersion(version); }

cudaError_t cudaRuntimeGetVersion(int *version) {
    *version = CUDART_VERSION;
    return cudaSuccess;
}

// Memory

cudaError_t cudaMalloc(void **address, size_t bytes) { return IN_CONTEXT(cuMemAlloc((CUdeviceptr *)address, bytes)); }

cudaError_t cudaFree(void *address) { return IN_CONTEXT(address ? cuMemFree((CUdeviceptr)address) : CUDA_SUCCESS); }

cudaError_t cudaMemGetInfo(size_t *free, size_t *total) { return IN_CONTEXT(cuMemGetInfo(free, total)); }

cudaError_t cudaHostAlloc(void **address, size_t bytes, unsigned flags) {
    return IN_CONTEXT(cuMemHostAlloc(address, bytes, flags));
}

cudaError_t cudaFreeHost(void *address) { return IN_CONTEXT(cuMemFreeHost(address)); }

// torch asks this to learn whether memory is pinned. The emulated driver does not tell, so none seems to be.
cudaError_t cudaPointerGetAttributes(struct cudaPointerAttributes *attributes, const void *address) {
    *attributes = (struct cudaPointerAttributes){.type = cudaMemoryTypeUnregistered};
    return cudaSuccess;
}

cudaError_t cudaMemcpyAsync(void *to, const void *from, size_t bytes, enum cudaMemcpyKind kind, cudaStream_t stream) {
    if (bytes == 0) return cudaSuccess;
    switch (kind) {
    case cudaMemcpyHostToDevice:
        return IN_CONTEXT(cuMemcpyHtoDAsync((CUdeviceptr)to, from, bytes, stream));
    case cudaMemcpyDeviceToHost:
        return IN_CONTEXT(cuMemcpyDtoHAsync(to, (CUdeviceptr)from, bytes, stream));
    case cudaMemcpyDeviceToDevice:
        return IN_CONTEXT(cuMemcpyDtoDAsync((CUdeviceptr)to, (CUdeviceptr)from, bytes, stream));
    default:
        return cudaErrorInvalidMemcpyDirection;
    }
}

cudaError_t cudaMemsetAsync(void *to, int byte, size_t bytes, cudaStream_t stream) {
    return bytes == 0 ? cudaSuccess : IN_CONTEXT(cuMemsetD8Async((CUdeviceptr)to, byte, bytes, stream));
}

// Streams. They all have one priority.

cudaError_t cudaDeviceGetStreamPriorityRange(int *least, int *greatest) {
    // torch requires more than one.
    *least = 0;
    *greatest = -1;
    return cudaSuccess;
}

cudaError_t cudaStreamGetPriority(cudaStream_t stream, int *priority) {
    *priority = 0;
    return cudaSuccess;
}

cudaError_t cudaStreamCreateWithPriority(cudaStream_t *stream, unsigned flags, int priority) {
    return IN_CONTEXT(cuStreamCreate(stream, flags));
}

cudaError_t cudaStreamDestroy(cudaStream_t stream) { return IN_CONTEXT(cuStreamDestroy(stream)); }

cudaError_t cudaStreamQuery(cudaStream_t stream) { return IN_CONTEXT(cuStreamQuery(stream)); }

cudaError_t cudaStreamSynchronize(cudaStream_t stream) { return IN_CONTEXT(cuStreamSynchronize(stream)); }

cudaError_t cudaStreamWaitEvent(cudaStream_t stream, cudaEvent_t event, unsigned flags) {
    return IN_CONTEXT(cuStreamWaitEvent(stream, event, flags));
}

// Events

cudaError_t cudaEventCreateWithFlags(cudaEvent_t *event, unsigned flags) {
    return IN_CONTEXT(cuEventCreate(event, flags));
}

cudaError_t cudaEventDestroy(cudaEvent_t event) { return IN_CONTEXT(cuEventDestroy(event)); }

cudaError_t cudaEventRecord(cudaEvent_t event, cudaStream_t stream) { return IN_CONTEXT(cuEventRecord(event, stream)); }

cudaError_t cudaEventRecordWithFlags(cudaEvent_t event, cudaStream_t stream, unsigned flags) {
    return flags == 0 ? cudaEventRecord(event, stream) : cudaErrorNotSupported;
}

cudaError_t cudaEventQuery(cudaEvent_t event) { return IN_CONTEXT(cuEventQuery(event)); }

cudaError_t cudaEventSynchronize(cudaEvent_t event) { return IN_CONTEXT(cuEventSynchronize(event)); }

cudaError_t cudaEventElapsedTime(float *milliseconds, cudaEvent_t start, cudaEvent_t end) {
    return IN_CONTEXT(cuEventElapsedTime(milliseconds, start, end));
}

// Graphs

cudaError_t cudaThreadExchangeStreamCaptureMode(enum cudaStreamCaptureMode *mode) {
    return (cudaError_t)cuThreadExchangeStreamCaptureMode((CUstreamCaptureMode *)mode);
}

cudaError_t cudaStreamBeginCapture(cudaStream_t stream, enum cudaStreamCaptureMode mode) {
    return IN_CONTEXT(cuStreamBeginCapture(stream, (CUstreamCaptureMode)mode));
}

cudaError_t cudaStreamEndCapture(cudaStream_t stream, cudaGraph_t *graph) {
    return IN_CONTEXT(cuStreamEndCapture(stream, graph));
}

cudaError_t cudaStreamIsCapturing(cudaStream_t stream, enum cudaStreamCaptureStatus *status) {
    return IN_CONTEXT(cuStreamIsCapturing(stream, (CUstreamCaptureStatus *)status));
}

// The emulated driver shows no nodes of a graph.
cudaError_t cudaStreamGetCaptureInfo(cudaStream_t stream, enum cudaStreamCaptureStatus *status, unsigned long long *id,
                                     cudaGraph_t *graph, const cudaGraphNode_t **dependencies,
                                     const cudaGraphEdgeData **edges, size_t *dependency_count) {
    cuuint64_t capture = 0;
    TRY(IN_CONTEXT(cuStreamGetCaptureInfo(stream, (CUstreamCaptureStatus *)status, &capture)));
    if (id) *id = capture;
    if (graph) *graph = NULL;
    if (dependency_count) *dependency_count = 0;
    return cudaSuccess;
}

// torch asks only for their number, to warn of an empty graph.
cudaError_t cudaGraphGetNodes(cudaGraph_t graph, cudaGraphNode_t *nodes, size_t *count) {
    *count = 1;
    return nodes ? cudaErrorNotSupported : cudaSuccess;
}

cudaError_t cudaGraphInstantiateWithFlags(cudaGraphExec_t *instance, cudaGraph_t graph, unsigned long long flags) {
    return IN_CONTEXT(cuGraphInstantiateWithFlags(instance, graph, flags));
}

cudaError_t cudaGraphLaunch(cudaGraphExec_t instance, cudaStream_t stream) {
    return IN_CONTEXT(cuGraphLaunch(instance, stream));
}

cudaError_t cudaGraphDestroy(cudaGraph_t graph) { return IN_CONTEXT(cuGraphDestroy(graph)); }

cudaError_t cudaGraphExecDestroy(cudaGraphExec_t instance) { return IN_CONTEXT(cuGraphExecDestroy(instance)); }

// torch's own kernels are machine code, which the emulated driver cannot run. `kernels_on_cpu.py` replaces them. The
// launch of one that it has missed fails, and torch reports that.

static _Thread_local cudaError_t launch_error;

cudaError_t cudaPeekAtLastError(void) { return launch_error; }

cudaError_t cudaGetLastError(void) {
    cudaError_t error = launch_error;
    launch_error = cudaSuccess;
    return error;
}

cudaError_t cudaLaunchKernelExC(const cudaLaunchConfig_t *config, const void *kernel, void **arguments) {
    return launch_error = cudaErrorNoKernelImageForDevice;
}

// The code that nvcc makes of `kernel<<<…>>>` launches only if this returns 0.
unsigned __cudaPushCallConfiguration(dim3 grid, dim3 block, size_t shared_bytes, void *stream) {
    return launch_error = cudaErrorNoKernelImageForDevice;
}
