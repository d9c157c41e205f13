// Stands in for vLLM's header of this name: as much of torch as the host code of its top-k uses. So that code
// is compiled as it is, without torch.
#pragma once
#include <cuda_runtime.h>

#include <cstdint>
#include <optional>
#include <sstream>
#include <stdexcept>
#include <vector>

namespace torch::headeronly {
enum class ScalarType { Byte, Int, Float, BFloat16 };
}

namespace torch::stable {

// A contiguous tensor of one or two dimensions on the first GPU.
struct Tensor {
    void* data;
    headeronly::ScalarType type;
    std::vector<int64_t> sizes;

    int64_t dim() const { return int64_t(sizes.size()); }
    int64_t size(int64_t dimension) const { return sizes.at(dimension); }
    int64_t stride(int64_t dimension) const { return dimension + 1 < dim() ? sizes.back() : 1; }
    int64_t numel() const { return size(0) * stride(0); }
    headeronly::ScalarType scalar_type() const { return type; }
    bool is_cuda() const { return true; }
    bool is_contiguous() const { return true; }
    int device() const { return 0; }
    int get_device_index() const { return 0; }
    template <class T = void>
    const T* const_data_ptr() const {
        return static_cast<const T*>(data);
    }
    template <class T>
    T* mutable_data_ptr() const {
        return static_cast<T*>(data);
    }
};

// Only `top_k_per_row_decode` allocates, which is not timed.
inline Tensor empty(std::vector<int64_t>, headeronly::ScalarType, std::nullopt_t, int) {
    throw std::runtime_error("torch's allocator is missing");
}

namespace accelerator {
struct DeviceGuard {
    explicit DeviceGuard(int) {}
};
}  // namespace accelerator

}  // namespace torch::stable

template <class... Words>
void STD_TORCH_CHECK(bool holds, const Words&... words) {
    if (!holds) {
        std::ostringstream message;
        (message << ... << words);
        throw std::runtime_error(message.str());
    }
}

inline cudaStream_t current_stream;

inline cudaStream_t get_current_cuda_stream() {
    return current_stream;
}

inline const cudaDeviceProp* get_device_prop() {
    static const cudaDeviceProp properties = [] {
        cudaDeviceProp asked;
        STD_TORCH_CHECK(cudaGetDeviceProperties(&asked, 0) == cudaSuccess, "the device has no properties");
        return asked;
    }();
    return &properties;
}
