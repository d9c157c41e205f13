// FlashInfer's `sampled_topk_sm90`, which its ragged transform takes on Hopper for a k of 512 and at least 16
// rows. `sampled_export.py` compiles it.
#include <tvm/ffi/extra/c_env_api.h>
#include <tvm/ffi/function.h>

#include "paged.cuh"
#include "prefill.cuh"
#include "tensor.cuh"

extern "C" int __tvm_ffi_sampled_topk(void*, const TVMFFIAny*, int32_t, TVMFFIAny*);

constexpr const char* NAME = "flashinfer-sampled-index-nondet";
constexpr long MOST_ROWS = 1 << 16;

bool is_taken(const Shape& shape) {
    bool has_aligned_rows = shape.dtype == "f32" && shape.length % 4 == 0;
    return has_aligned_rows && shape.k == 512 && shape.segments >= 16 && shape.segments <= MOST_ROWS;
}

// Without `starts` each row begins with its first key.
void call(const Shape& shape, float* scores, int* starts, int* lengths, int* indices, cudaStream_t stream) {
    // The first call is not captured.
    static void* zeros = to_device(std::vector<int>(MOST_ROWS)).release();
    if (!zeros) {
        throw std::runtime_error("no memory for the offsets");
    }
    constexpr DLDataType FLOAT = {kDLFloat, 32, 1};
    long rows = shape.segments;
    Tensor<2> bits{{rows, shape.length}, scores}, floats{{rows, shape.length}, scores, FLOAT};
    Tensor<1> begins{{rows}, starts ? starts : zeros}, sizes{{rows}, lengths}, offsets{{rows}, zeros};
    // It takes a tensor for the values, and does not write it.
    Tensor<2> out{{rows, shape.k}, indices}, values{{rows, shape.k}, indices, FLOAT};
    TVMFFIEnvSetStream(kDLCUDA, 0, stream, nullptr);
    tvm::ffi::Function::FromExternC(nullptr, __tvm_ffi_sampled_topk, nullptr)(
        bits.view(), floats.view(), begins.view(), sizes.view(), offsets.view(), out.view(), values.view(), 0);
}

void list(const Shape& shape, std::vector<Measurement>& all) {
    if (is_taken(shape)) {
        add_call<float>(all, NAME, shape, false,
                        [](auto of) { call(of.shape, of.scores, nullptr, of.lengths, of.indices, of.stream); });
    }
}

void list_prefills(const Shape& shape, std::vector<Measurement>& all) {
    if (is_taken(shape) && arguments.wants("nondet")) {
        add_prefill(all, NAME, shape, false,
                    [](auto of) { call(of.shape, of.scores, of.starts, of.lengths, of.indices, of.stream); });
    }
}

int main(int count, char** values) {
    return run_program(count, values, Lists{{SELECTIONS, list}, {PREFILLS, list_prefills}});
}
