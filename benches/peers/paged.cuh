// The indexer's call with and without a page table, for a program that has both.
#pragma once
#include "indexer.cuh"
#include "rows.hpp"

// What one call reads and writes. Without a page table `table` is null.
template <class T>
struct Operands {
    Shape shape;
    T* scores;
    int *lengths, *table, *indices;
    cudaStream_t stream;
};

// Lists a measurement of `call`, which takes `Operands<T>` and throws if it fails, if the command line asks
// for one of this kind.
template <class T, class Call>
void add_call(std::vector<Measurement>& all, const std::string& name, const Shape& shape, bool is_paged,
              Call call) {
    if (!arguments.wants("nondet") || !(is_paged ? arguments.wants_pages : arguments.wants_raw)) {
        return;
    }
    auto run = [=](std::string& fault) -> double {
        long pages = pages_of(shape);
        std::vector<int> entries(is_paged ? shape.segments * pages : 1);
        for (long i = 0; i < long(entries.size()); i++) {
            entries[i] = int(page_entry(shape, i / pages, i % pages));
        }
        Buffers<T> buffers(shape);
        DeviceMemory memory = to_device(entries);
        if (!memory || buffers.make() < 0) {
            return -1;
        }
        int* table = is_paged ? static_cast<int*>(memory.get()) : nullptr;
        auto of_input = [&](int i, cudaStream_t stream) {
            call(Operands<T>{shape, buffers.input(i), buffers.lengths_of(i), table, buffers.indices, stream});
        };
        return time_indexer(buffers, of_input, is_paged ? Writes::Paged : Writes::Filled, fault);
    };
    all.push_back({name + (is_paged ? "+pages+fill" : "+fill"), shape, run});
}
