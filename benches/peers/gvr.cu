// NVIDIA's GVR V2 as FlashInfer ships it, without a hint from the step before. Its authors do not offer it
// for sm_90. `gvr_export.py` compiles its kernels for the set `indexer`, and writes `launches.hpp`.
#include <tvm/ffi/extra/c_env_api.h>
#include <tvm/ffi/function.h>

#include "paged.cuh"
#include "tensor.cuh"

struct Tensors {
    TensorView scores, table, lengths, indices, workspace;
};

struct Launch {
    const char* shape;
    bool is_paged;
    void (*call)(const Tensors&);
};

template <class... Arguments>
void launch(TVMFFISafeCallType kernel, Arguments... values) {
    tvm::ffi::Function::FromExternC(nullptr, kernel, nullptr)(values...);
}

#include "launches.hpp"

// The kernels always ask for a dependent launch. The linker sends their launches here, so that they are timed
// without one, too, and need not be compiled twice.
extern "C" cudaError_t __real_cudaLaunchKernelExC(const cudaLaunchConfig_t*, const void*, void**);
extern "C" cudaError_t __wrap_cudaLaunchKernelExC(const cudaLaunchConfig_t* asked, const void* kernel,
                                                  void** values) {
    std::vector<cudaLaunchAttribute> kept;
    std::copy_if(asked->attrs, asked->attrs + asked->numAttrs, std::back_inserter(kept), [](auto& one) {
        return arguments.dependent_launches || one.id != cudaLaunchAttributeProgrammaticStreamSerialization;
    });
    cudaLaunchConfig_t config = *asked;
    config.attrs = kept.data();
    config.numAttrs = kept.size();
    return __real_cudaLaunchKernelExC(&config, kernel, values);
}

void call(const Launch& launch, const Operands<float>& of) {
    // The kernels leave it zeroed. The first call is not captured.
    static void* memory = to_device(std::vector<int>(WORKSPACE_WORDS)).release();
    if (!memory) {
        throw std::runtime_error("no memory for the workspace");
    }
    long rows = of.shape.segments;
    Tensor<2> scores{{rows, of.shape.length}, of.scores, {kDLFloat, 32, 1}};
    Tensor<2> indices{{rows, of.shape.k}, of.indices}, table{{rows, pages_of(of.shape)}, of.table};
    Tensor<1> lengths{{rows}, of.lengths}, workspace{{WORKSPACE_WORDS}, memory};
    TVMFFIEnvSetStream(kDLCUDA, 0, of.stream, nullptr);
    // Without a table a kernel still takes a tensor in its place, and does not read it.
    launch.call({scores.view(), (of.table ? table : indices).view(), lengths.view(), indices.view(),
                 workspace.view()});
}

void list(const Shape& shape, std::vector<Measurement>& all) {
    std::string name = arguments.dependent_launches ? "gvr-index-nondet-dependent" : "gvr-index-nondet";
    for (const Launch& launch : LAUNCHES) {
        if (launch.shape == shape.text()) {
            add_call<float>(all, name, shape, launch.is_paged, [=](auto of) { call(launch, of); });
        }
    }
}

int main(int count, char** values) {
    return run_program(count, values, list, Launches::AlsoDependent);
}
