// The buffers of one shape, and the check of what a call has written there.
#pragma once
#include <functional>
#include <set>

#include "keys.cuh"

template <class T>
struct Buffers {
    Shape shape;
    // The number of inputs that calls read in turn.
    int rotations = 0;
    T *inputs = nullptr, *keys = nullptr;
    int *indices = nullptr, *device_lengths = nullptr;
    std::vector<int> lengths;
    // Where each segment begins in its row: at 0, but in a prefill.
    std::vector<int> starts;

    explicit Buffers(const Shape& shape) : shape(shape), starts(shape.segments) {}
    Buffers(const Buffers&) = delete;
    ~Buffers() {
        cudaFree(inputs);
        cudaFree(keys);
        cudaFree(indices);
        cudaFree(device_lengths);
    }

    T* input(int rotation) const { return inputs + size_t(rotation) * shape.segments * shape.length; }
    int* lengths_of(int rotation) const { return device_lengths + size_t(rotation) * shape.segments; }

    double make() {
        size_t all = size_t(shape.segments) * shape.length, selected = size_t(shape.segments) * shape.k;
        size_t read = 0;
        for (long i = 0; i < shape.segments; i++) {
            read += length_of(i, shape) * sizeof(T);
        }
        // As many as in our own benchmark: 512 MiB of keys, but at most 32 inputs, so that small ones are
        // read from the L2 cache. Short segments far apart take at most 48 GiB.
        size_t wanted = std::clamp<size_t>((size_t(512) << 20) / std::max<size_t>(read, 1), 2, 32);
        rotations =
            int(std::clamp<size_t>((size_t(48) << 30) / std::max<size_t>(all * sizeof(T), 1), 2, wanted));
        TRY(cudaMalloc(&inputs, all * rotations * sizeof(T)));
        TRY(cudaMalloc(&keys, selected * sizeof(T)));
        TRY(cudaMalloc(&indices, selected * sizeof(int)));
        if (arguments.distribution == Distribution::RunningSum) {
            make_running_sums<<<1056, KEY_THREADS>>>(inputs, size_t(shape.segments) * rotations,
                                                     size_t(shape.length));
        } else {
            make_keys<<<1056, KEY_THREADS>>>(inputs, all * rotations, size_t(shape.length),
                                             arguments.distribution);
        }
        TRY(cudaGetLastError());
        for (size_t i = 0; i < size_t(shape.segments) * rotations; i++) {
            lengths.push_back(int(length_of(i, shape)));
        }
        TRY(cudaMalloc(&device_lengths, lengths.size() * sizeof(int)));
        TRY(cudaMemcpy(device_lengths, lengths.data(), lengths.size() * sizeof(int), cudaMemcpyHostToDevice));
        // The calls run on streams that do not wait for this one.
        TRY(cudaDeviceSynchronize());
        return 0;
    }
};

template <class T>
cudaError_t download(std::vector<T>& to, const T* from) {
    return cudaMemcpy(to.data(), from, to.size() * sizeof(T), cudaMemcpyDeviceToHost);
}

// Bits that compare as the keys do; -0 and +0 are equal.
template <class T>
uint32_t ordered(T key) {
    typename Format<T>::Bits bits;
    memcpy(&bits, &key, sizeof bits);
    constexpr uint32_t SIGN = 1u << (8 * sizeof bits - 1);
    if (bits == SIGN) {
        bits = 0;
    }
    return bits & SIGN ? ~uint32_t(bits) & (SIGN | (SIGN - 1)) : bits | SIGN;
}

// `Filled` are indices with -1 behind them, `Paged` the same through the page table, and `Mapped` through
// the row map, too.
enum class Writes { Pairs, Indices, Filled, Paged, Mapped };

constexpr long PAGE_SIZE = 64;

inline long pages_of(const Shape& shape) {
    return (shape.length + PAGE_SIZE - 1) / PAGE_SIZE;
}

// The entry of the page table. Each segment has its own pages, in reverse order.
inline long page_entry(const Shape& shape, long segment, long page) {
    return (segment + 1) * pages_of(shape) - 1 - page;
}

// The entry of the row map, which takes the rows of the page table in reverse order.
inline long mapped_row(const Shape& shape, long segment) {
    return shape.segments - 1 - segment;
}

// What is wrong with the selected items of one segment; nothing if it is empty.
template <class T>
std::string fault_of(const std::vector<T>& input, const std::vector<T>& keys, const std::vector<int>& indices,
                     Writes writes) {
    size_t selected = std::min(indices.size(), input.size());
    std::vector<bool> seen(input.size());
    uint32_t least = UINT32_MAX;
    for (size_t item = 0; item < selected; item++) {
        long i = indices[item];
        if (i < 0 || i >= long(input.size())) {
            return "an index out of range";
        }
        if (seen[i]) {
            return "an index twice";
        }
        if (writes == Writes::Pairs && ordered(keys[item]) != ordered(input[i])) {
            return "a key that is not that of its index";
        }
        seen[i] = true;
        least = std::min(least, ordered(input[i]));
    }
    for (size_t i = 0; i < input.size(); i++) {
        if (ordered(input[i]) > least && !seen[i]) {
            return "other keys than the largest";
        }
    }
    bool is_filled = std::all_of(indices.begin() + selected, indices.end(), [](int i) { return i == -1; });
    return is_filled || writes == Writes::Pairs || writes == Writes::Indices ? "" : "no -1 behind its items";
}

// Looks at the first, the last, the shortest and the longest segment of the input that was used last.
template <class T>
std::string fault(const Buffers<T>& buffers, Writes writes) {
    const Shape& shape = buffers.shape;
    auto lengths = buffers.lengths.end() - shape.segments;
    auto [shortest, longest] = std::minmax_element(lengths, buffers.lengths.end());
    for (long segment : std::set<long>{0, shape.segments - 1, shortest - lengths, longest - lengths}) {
        std::vector<T> input(lengths[segment]), keys(shape.k);
        std::vector<int> indices(shape.k);
        auto copy = [](auto& to, auto* from) {
            return download(to, from) == cudaSuccess;
        };
        T* first = buffers.input(buffers.rotations - 1) + segment * shape.length + buffers.starts[segment];
        if ((!input.empty() && !copy(input, first)) || !copy(keys, buffers.keys + segment * shape.k) ||
            !copy(indices, buffers.indices + segment * shape.k)) {
            return "the results cannot be copied";
        }
        long table_row = writes == Writes::Mapped ? mapped_row(shape, segment) : segment;
        for (int& i : indices) {
            if ((writes == Writes::Paged || writes == Writes::Mapped) && i >= 0) {
                // The table of a segment is its own inverse. Another segment's page gives an index out of
                // range.
                long page = page_entry(shape, table_row, i / PAGE_SIZE);
                i = page < 0 || page >= pages_of(shape) ? -2 : int(page * PAGE_SIZE + i % PAGE_SIZE);
            }
        }
        std::string fault = fault_of(input, keys, indices, writes);
        if (!fault.empty()) {
            return "segment " + std::to_string(segment) + " has " + fault;
        }
    }
    return "";
}
