// SGLang's top-k v2 in its exact mode, through the entry points that its Python code calls. With f32 keys
// that is `transform_paged`, as in decoding. Its plan is made once for all layers of a model, and is not
// timed. A prefill calls `transform_ragged`, or with a page table `transform_packed`. It takes bf16 keys only
// in `transform_ragged`, and in a build of its own.
#include <deepseek_v4/topk_v2.cuh>
#include <mutex>
#include <occupancy/cluster_probe.cuh>

#include "prefill.cuh"
#include "tensor.cuh"

using Key = sglang::score_t;
constexpr bool IS_F32 = std::is_same_v<Key, float>;

// SGLang asks the device how many clusters fit, and compiles the answers in. `build.sh` gives those of an
// H200.
void compare_cluster_counts() try {
    uint32_t of_8 = sglang::get_max_active_clusters(8, 2), of_16 = sglang::get_max_active_clusters(16, 1);
    if (of_8 != SGL_TOPK_V2_MAX_C8_OCC2 || of_16 != SGL_TOPK_V2_MAX_C16_OCC1) {
        printf("# note: built for %d clusters of 8 and %d of 16 blocks, but this GPU holds %u and %u\n",
               SGL_TOPK_V2_MAX_C8_OCC2, SGL_TOPK_V2_MAX_C16_OCC1, of_8, of_16);
    }
} catch (std::exception&) {
    // The times do not depend on the answer.
    printf("# note: the GPU does not say how many clusters it holds: %s\n",
           cudaGetErrorString(cudaGetLastError()));
}

template <bool DEPENDENT>
double run(const Shape& shape, Writes writes, std::string& fault_found) {
    using Kernel = sglang::TopKKernel<DEPENDENT>;
    static std::once_flag once;
    std::call_once(once, compare_cluster_counts);
    Buffers<Key> buffers(shape);
    if (buffers.make() < 0) {
        return -1;
    }
    long rows = shape.segments, pages = pages_of(shape), plan_size = 2 * (rows + 1);
    std::vector<int> entries(writes == Writes::Paged ? rows * pages : 1);
    for (long i = 0; i < long(entries.size()); i++) {
        entries[i] = int(page_entry(shape, i / pages, i % pages));
    }
    // The zeros are the plans of all inputs, or else the offsets of the indices.
    DeviceMemory table = to_device(entries),
                 zeros = to_device(std::vector<int>(plan_size * buffers.rotations));
    if (!table || !zeros) {
        return -1;
    }
    auto lengths_of = [&](int rotation) {
        return Tensor<1>{{rows}, buffers.lengths_of(rotation)};
    };
    auto plan_of = [&](int rotation) {
        return Tensor<2>{{rows + 1, 2}, static_cast<int*>(zeros.get()) + rotation * plan_size};
    };
    TVMFFIEnvSetStream(kDLCUDA, 0, nullptr, nullptr);
    for (int rotation = 0; IS_F32 && rotation < buffers.rotations; rotation++) {
        Kernel::plan(lengths_of(rotation).view(), plan_of(rotation).view(), -1);
    }
    TRY(cudaDeviceSynchronize());

    auto call = [&](int rotation, cudaStream_t stream) {
        TVMFFIEnvSetStream(kDLCUDA, 0, stream, nullptr);
        Tensor<2> scores{{rows, shape.length},
                         buffers.input(rotation),
                         {IS_F32 ? kDLFloat : kDLBfloat, 8 * sizeof(Key), 1}};
        Tensor<2> indices{{rows, shape.k}, buffers.indices}, page_table{{rows, pages}, table.get()};
        Tensor<1> lengths = lengths_of(rotation), offsets{{rows}, zeros.get()};
        tvm::ffi::Optional<TensorView> none;
        if constexpr (IS_F32) {
            Kernel::transform_paged(scores.view(), lengths.view(),
                                    writes == Writes::Paged ? page_table.view() : none, indices.view(),
                                    PAGE_SIZE, plan_of(rotation).view(), none);
        } else {
            Kernel::transform_ragged(scores.view(), lengths.view(), none, offsets.view(), indices.view());
        }
    };
    return time_indexer(buffers, call, writes, fault_found);
}

// It overwrites up to three scores before each start, which no row reads.
template <bool DEPENDENT>
void prefill(const Prefill& of) {
    using Kernel = sglang::TopKKernel<DEPENDENT>;
    long rows = of.shape.segments;
    Tensor<2> scores{{rows, of.shape.length}, of.scores, {kDLFloat, 32, 1}};
    Tensor<2> indices{{rows, of.shape.k}, of.indices}, table{{rows, pages_of(of.shape)}, of.table};
    Tensor<1> starts{{rows}, of.starts}, lengths{{rows}, of.lengths};
    Tensor<1> offsets{{rows}, of.zeros}, row_map{{rows}, of.row_map};
    TVMFFIEnvSetStream(kDLCUDA, 0, of.stream, nullptr);
    if (of.table) {
        Kernel::transform_packed(scores.view(), lengths.view(), starts.view(), table.view(), indices.view(),
                                 PAGE_SIZE, row_map.view());
    } else {
        Kernel::transform_ragged(scores.view(), lengths.view(), starts.view(), offsets.view(),
                                 indices.view());
    }
}

std::string row_name() {
    return arguments.dependent_launches ? "sglang-index-nondet-dependent" : "sglang-index-nondet";
}

// Whether a shape is for this program. Says so if SGLang does not take it.
bool is_served(const Shape& shape) {
    if (!arguments.wants("nondet") || shape.dtype != (IS_F32 ? "f32" : "bf16")) {
        return false;
    }
    if (shape.k > sglang::kMaxTopK || shape.length % 4 != 0) {
        skip(row_name(), shape, "takes k up to 2048, and a multiple of 4 keys");
        return false;
    }
    return true;
}

void list_prefills(const Shape& shape, std::vector<Measurement>& all) {
    if (IS_F32 && is_served(shape)) {
        auto call = arguments.dependent_launches ? prefill<true> : prefill<false>;
        add_prefill(all, row_name(), shape, false, call);
        add_prefill(all, row_name(), shape, true, call);
    }
}

void list(const Shape& shape, std::vector<Measurement>& all) {
    if (!is_served(shape)) {
        return;
    }
    auto add = [&](const char* options, Writes writes) {
        auto run_it = arguments.dependent_launches ? run<true> : run<false>;
        all.push_back(
            {row_name() + options, shape, [=](std::string& fault) { return run_it(shape, writes, fault); }});
    };
    if (arguments.wants_raw) {
        add("+fill", Writes::Filled);
    }
    if (arguments.wants_pages && IS_F32) {
        add("+pages+fill", Writes::Paged);
    }
}

int main(int count, char** values) {
    return run_program(count, values, Lists{{SELECTIONS, list}, {PREFILLS, list_prefills}},
                       Launches::AlsoDependent);
}
