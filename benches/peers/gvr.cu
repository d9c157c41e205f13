// NVIDIA's GVR V2 as FlashInfer ships it, without a hint from the step before. Its authors do not offer it
// for sm_90. `gvr_export.py` compiles its kernels for the shapes of some sets, and writes `launches.hpp`.
#include <tvm/ffi/extra/c_env_api.h>
#include <tvm/ffi/function.h>

#include "paged.cuh"
#include "prefill.cuh"
#include "tensor.cuh"

struct Tensors {
    // `extra` is the page table, or the starts of a prefill.
    TensorView scores, extra, lengths, indices, workspace;
};

struct Launch {
    const char* shape;
    bool is_paged;
    void (*call)(const Tensors&);
};

struct PrefillLaunch {
    const char* shape;
    // The most keys of a row, by which the kernel was chosen.
    long bound;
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

// The kernels leave it zeroed. The first call is not captured.
Tensor<1> the_workspace() {
    static void* memory = to_device(std::vector<int>(WORKSPACE_WORDS)).release();
    if (!memory) {
        throw std::runtime_error("no memory for the workspace");
    }
    return {{WORKSPACE_WORDS}, memory};
}

void call(const Launch& launch, const Operands<float>& of) {
    long rows = of.shape.segments;
    Tensor<2> scores{{rows, of.shape.length}, of.scores, {kDLFloat, 32, 1}};
    Tensor<2> indices{{rows, of.shape.k}, of.indices}, table{{rows, pages_of(of.shape)}, of.table};
    Tensor<1> lengths{{rows}, of.lengths}, workspace = the_workspace();
    TVMFFIEnvSetStream(kDLCUDA, 0, of.stream, nullptr);
    // Without a table a kernel still takes a tensor in its place, and does not read it.
    launch.call({scores.view(), (of.table ? table : indices).view(), lengths.view(), indices.view(),
                 workspace.view()});
}

void call(const PrefillLaunch& launch, const Prefill& of) {
    long rows = of.shape.segments;
    Tensor<2> scores{{rows, of.shape.length}, of.scores, {kDLFloat, 32, 1}};
    Tensor<2> indices{{rows, of.shape.k}, of.indices};
    Tensor<1> starts{{rows}, of.starts}, lengths{{rows}, of.lengths}, workspace = the_workspace();
    TVMFFIEnvSetStream(kDLCUDA, 0, of.stream, nullptr);
    launch.call({scores.view(), starts.view(), lengths.view(), indices.view(), workspace.view()});
}

std::string row_name() {
    return arguments.dependent_launches ? "gvr-index-nondet-dependent" : "gvr-index-nondet";
}

void list(const Shape& shape, std::vector<Measurement>& all) {
    for (const Launch& launch : LAUNCHES) {
        if (launch.shape == shape.text()) {
            add_call<float>(all, row_name(), shape, launch.is_paged, [=](auto of) { call(launch, of); });
        }
    }
}

// Its kernels for prefills have no page table.
void list_prefills(const Shape& shape, std::vector<Measurement>& all) {
    for (const PrefillLaunch& launch : PREFILL_LAUNCHES) {
        if (arguments.wants("nondet") && launch.shape == shape.text() && launch.bound == bound_of(shape)) {
            add_prefill(all, row_name(), shape, false, [=](auto of) { call(launch, of); });
        }
    }
}

int main(int count, char** values) {
    return run_program(count, values, Lists{{SELECTIONS, list}, {PREFILLS, list_prefills}},
                       Launches::AlsoDependent);
}
