// The keys and their lengths: the same distributions as in `benches/src/distribution.rs`, made on the GPU.
#pragma once
#include <cuda_bf16.h>

#include <cmath>
#include <cstdint>
#include <cstring>

#include "arguments.hpp"
#include "error.cuh"

using bf16 = __nv_bfloat16;

template <class T>
struct Format;
template <>
struct Format<float> {
    using Bits = uint32_t;
    static constexpr Bits ONE = 0x3F800000;
    __device__ static float key(float value) { return value; }
};
template <>
struct Format<bf16> {
    using Bits = uint16_t;
    static constexpr Bits ONE = 0x3F80;
    __device__ static bf16 key(float value) { return __float2bfloat16(value); }
};

__host__ __device__ inline uint64_t hash(uint64_t x) {
    x ^= x >> 33;
    x *= 0xFF51AFD7ED558CCD;
    x ^= x >> 33;
    x *= 0xC4CEB9FE1A85EC53;
    return x ^ x >> 33;
}

// The random bits of key `i`, counted through all inputs.
__device__ inline uint64_t random_of(size_t i) {
    return hash(i + 0x9E3779B97F4A7C15);
}

// Within (0, 1): for the logarithm, and for the inverse of the normal distribution.
__device__ inline double uniform_of(uint64_t random) {
    return (uint32_t(random) + 0.5) / 4294967296.0;
}

__device__ inline float normal_of(uint64_t random) {
    return sqrtf(-2 * logf(float(uniform_of(random)))) * cospif(2 * float((random >> 32) / 4294967296.0));
}

constexpr int KEY_THREADS = 256;

// Running sums in `segments` segments. A block takes a segment, and each thread a stretch of it.
template <class T>
__global__ void make_running_sums(T* keys, size_t segments, size_t length) {
    __shared__ double sums[KEY_THREADS];
    size_t stretch = (length + KEY_THREADS - 1) / KEY_THREADS;
    for (size_t segment = blockIdx.x; segment < segments; segment += gridDim.x) {
        size_t begin = segment * length + threadIdx.x * stretch;
        size_t end = min(begin + stretch, (segment + 1) * length);
        double sum = 0;
        for (size_t i = begin; i < end; i++) {
            sum += normal_of(random_of(i));
        }
        sums[threadIdx.x] = sum;
        __syncthreads();
        sum = 0;
        for (unsigned before = 0; before < threadIdx.x; before++) {
            sum += sums[before];
        }
        __syncthreads();
        for (size_t i = begin; i < end; i++) {
            sum += normal_of(random_of(i));
            keys[i] = Format<T>::key(float(sum / sqrt(double(length))));
        }
    }
}

// Writes `count` keys, in segments of `length`.
template <class T>
__global__ void make_keys(T* keys, size_t count, size_t length, Distribution distribution) {
    using Bits = typename Format<T>::Bits;
    constexpr Bits LOW = Bits(~Bits(0)) >> 11;
    for (size_t i = blockIdx.x * size_t(blockDim.x) + threadIdx.x; i < count;
         i += size_t(gridDim.x) * blockDim.x) {
        uint64_t random = random_of(i);
        double uniform = uniform_of(random);
        size_t at = i % length;
        Bits bits = Bits(random);
        float value = normal_of(random);
        switch (distribution) {
            // One key from each of `length` equally likely intervals, in their order: a sorted sample without
            // the sort.
            case Distribution::Sorted:
                value = float(normcdfinv((at + uniform) / length));
                break;
            case Distribution::Reversed:
                value = float(normcdfinv((length - 1 - at + uniform) / length));
                break;
            case Distribution::AllEqual:
                value = 1;
                break;
            case Distribution::FewDistinct:
                value = float(random & 3);
                break;
            case Distribution::Masked:
                value = random >> 54 == 0 ? float(normcdfinv(uniform)) : -INFINITY;
                break;
            case Distribution::Clustered:
                bits = (Format<T>::ONE & Bits(~LOW)) | (bits & LOW);
                break;
            case Distribution::Period64:
                value += at % 64 == 37 ? 10 : 0;
                break;
            case Distribution::Period1024:
                value += at % 1024 >= 1000 ? 6 : 0;
                break;
            case Distribution::Period4096:
                value += at % 4096 < 32 ? 6 : 0;
                break;
            case Distribution::Period520:
                value += at % 520 < 8 ? 10 : 0;
                break;
            case Distribution::Ramp:
                value += float(8.0 * at / length);
                break;
            case Distribution::Window:
                value += 16 * at / length == 8 ? 6 : 0;
                break;
            case Distribution::PlateauZero:
                value = value > 3 ? value - 3 : 0;
                break;
            case Distribution::PlateauInf:
                value = 128 * at < length ? value : -INFINITY;
                break;
            case Distribution::Peaked:
                value = float(-1.5 * log(uniform));
                break;
            case Distribution::OneNan:
                value = at == length / 3 ? NAN : value;
                break;
            case Distribution::OneInf:
                value = at == length / 3 ? INFINITY : value;
                break;
            case Distribution::Probabilities:
                value = expf(3 * value - 4.5f) / length;
                break;
            case Distribution::WholeNumbers:
                value = roundf(value);
                break;
            case Distribution::Levels:
                value = normal_of(random_of(~(i - at % 256))) + 0.1f * value;
                break;
            case Distribution::Normal:
            case Distribution::UniformBits:
            case Distribution::RunningSum:
                break;
        }
        if (distribution == Distribution::Clustered || distribution == Distribution::UniformBits) {
            memcpy(&keys[i], &bits, sizeof bits);
        } else {
            keys[i] = Format<T>::key(value);
        }
    }
}

// The rest of this file computes the same as `benches/src/lengths.rs`, which explains it.

constexpr long PACKED_REQUESTS = 4;

inline long causal_length(long row, long rows, long length) {
    return rows > length ? ((row + 1) * length + rows - 1) / rows : length - (rows - 1 - row);
}

inline long rows_of_request(const Shape& shape) {
    return (shape.segments + PACKED_REQUESTS - 1) / PACKED_REQUESTS;
}

// The most keys of a segment.
inline long bound_of(const Shape& shape) {
    return arguments.lengths == "packed" ? std::max(shape.length / PACKED_REQUESTS - 1, 0L) : shape.length;
}

// Where a segment begins in its row, if it has a start.
inline long start_of(long segment, const Shape& shape) {
    if (arguments.lengths == "packed") {
        return segment / rows_of_request(shape) * bound_of(shape);
    }
    return std::min((1 + 7 * segment) % 61, shape.length);
}

// Where segment `i` ends in its row, counted through all inputs in rotation.
inline long length_of(uint64_t i, const Shape& shape) {
    uint64_t random = hash((i + 1) * 0x9E3779B97F4A7C15);
    auto within = [&](long least, long most) {
        least = std::clamp(least, 1L, shape.length);
        most = std::clamp(most, least, shape.length);
        return least + long((random >> 8) % uint64_t(most - least + 1));
    };
    if (arguments.lengths == "uniform") {
        return within(1, shape.length);
    }
    if (arguments.lengths == "short") {
        return within(2 * shape.k, 6 * shape.k);
    }
    if (arguments.lengths == "mixed") {
        return random % 10 == 0 ? shape.length : within(shape.k / 2, 4 * shape.k);
    }
    long segment = long(i % shape.segments);
    if (arguments.lengths == "causal") {
        return causal_length(segment, shape.segments, shape.length);
    }
    if (arguments.lengths == "packed") {
        long rows = rows_of_request(shape);
        return start_of(segment, shape) + causal_length(segment % rows, rows, bound_of(shape));
    }
    return shape.length;
}
