// The indexer's call in a prefill: each row is a window of its scores. With a page table it has a row map.
#pragma once
#include "indexer.cuh"
#include "rows.hpp"

// What one call reads and writes. Without a page table `table` and `row_map` are null.
struct Prefill {
    Shape shape;
    float* scores;
    // A number for each row. `zeros` is for offsets.
    int *starts, *ends, *lengths, *zeros;
    int *table, *row_map, *indices;
    cudaStream_t stream;
};

template <class Call>
double time_prefill(const Shape& shape, bool is_paged, Call call, std::string& fault) {
    Buffers<float> buffers(shape);
    if (buffers.make() < 0) {
        return -1;
    }
    long rows = shape.segments, pages = pages_of(shape);
    std::vector<int> row_map(rows), entries(is_paged ? rows * pages : 1);
    for (long row = 0; row < rows; row++) {
        buffers.starts[row] = int(start_of(row, shape));
        row_map[row] = int(mapped_row(shape, row));
    }
    for (long i = 0; i < long(entries.size()); i++) {
        entries[i] = int(page_entry(shape, i / pages, i % pages));
    }
    // `make` has counted the lengths from the first key of a row, so they are the ends.
    std::vector<int> ends = buffers.lengths;
    for (size_t i = 0; i < ends.size(); i++) {
        ends[i] = std::max(ends[i], buffers.starts[i % rows]);
        buffers.lengths[i] = ends[i] - buffers.starts[i % rows];
    }
    DeviceMemory of_starts = to_device(buffers.starts), of_ends = to_device(ends),
                 of_lengths = to_device(buffers.lengths), of_zeros = to_device(std::vector<int>(rows)),
                 of_table = to_device(entries), of_row_map = to_device(row_map);
    if (!of_starts || !of_ends || !of_lengths || !of_zeros || !of_table || !of_row_map) {
        return -1;
    }
    auto numbers = [](const DeviceMemory& memory) {
        return static_cast<int*>(memory.get());
    };
    auto of_input = [&](int i, cudaStream_t stream) {
        call(Prefill{shape, buffers.input(i), numbers(of_starts), numbers(of_ends) + i * rows,
                     numbers(of_lengths) + i * rows, numbers(of_zeros),
                     is_paged ? numbers(of_table) : nullptr, is_paged ? numbers(of_row_map) : nullptr,
                     buffers.indices, stream});
    };
    return time_indexer(buffers, of_input, is_paged ? Writes::Mapped : Writes::Filled, fault);
}

// Lists a measurement of `call`, which takes a `Prefill` and throws if it fails, if the command line asks for
// one of this kind.
template <class Call>
void add_prefill(std::vector<Measurement>& all, const std::string& name, const Shape& shape, bool is_paged,
                 Call call) {
    if (shape.dtype == "f32" && (is_paged ? arguments.wants_paged_prefill : arguments.wants_raw_prefill)) {
        all.push_back({name + (is_paged ? "+pages+fill+starts+row-map" : "+fill+starts"), shape,
                       [=](std::string& fault) { return time_prefill(shape, is_paged, call, fault); }});
    }
}
