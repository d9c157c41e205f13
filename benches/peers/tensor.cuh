// A tensor as TVM FFI takes it, through which SGLang and FlashInfer call their kernels.
#pragma once
#include <tvm/ffi/container/tensor.h>

using tvm::ffi::TensorView;

// A contiguous tensor on the first GPU. A view of it points into it.
template <size_t DIMENSIONS>
struct Tensor {
    int64_t sizes[DIMENSIONS];
    void* data;
    DLDataType type = {kDLInt, 32, 1};
    int64_t strides[DIMENSIONS] = {};

    TensorView view() {
        strides[0] = sizes[DIMENSIONS - 1];
        strides[DIMENSIONS - 1] = 1;
        DLTensor tensor{data, {kDLCUDA, 0}, DIMENSIONS, type, sizes, strides, 0};
        return &tensor;
    }
};
