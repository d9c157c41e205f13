// DeepSelect, through the entry points that SGLang's Python code calls, and with the tunings and the choice
// between them that it has (`kernels/ops/attention/deep_select.py`). It has no dependent launch.
#include <deep_select/entry.cuh>
#include <occupancy/cluster_probe.cuh>

#include "paged.cuh"
#include "tensor.cuh"

using sglang::deep_select::TopkCluster;
using sglang::deep_select::TopkNormal;

// Unsorted 32-bit indices. `ROUND` keys are looked at together, `LIMIT` candidates start a new selection, and
// `DEPTH` rounds are on their way.
template <class T, bool PAGED, int K, int THREADS, int BLOCKS, int ROUND, int LIMIT, int DEPTH, int WIDTH = 1>
using Tuning =
    TopkSelectConfig<T, int, false, false, false, K, THREADS, BLOCKS, ROUND, LIMIT, DEPTH, 512, WIDTH, PAGED>;

template <class T, bool PAGED, int K, int DEPTH, int WIDTH = 1>
using Large = Tuning<T, PAGED, K, 512, 1, 8192, 4096, DEPTH, WIDTH>;

template <class T, bool PAGED, int K, int BLOCKS, int LIMIT, int DEPTH>
using Small = Tuning<T, PAGED, K, 256, BLOCKS, 4096, LIMIT, DEPTH>;

using Entry = decltype(&TopkNormal<Large<float, false, 512, 3>>::topk);

// The widest clusters of which the GPU holds one for each row; null if there are none.
template <bool PAGED, int... WIDTHS>
Entry of_clusters(long rows) {
    static const std::pair<long, Entry> ALL[] = {{sglang::get_max_active_clusters(WIDTHS, 1),
                                                  TopkCluster<Large<bf16, PAGED, 1024, 5, WIDTHS>>::topk}...};
    auto found = std::find_if(std::begin(ALL), std::end(ALL), [&](auto one) { return rows <= one.first; });
    return found == std::end(ALL) ? nullptr : found->second;
}

template <class T, bool P>
Entry entry(const Shape& shape) {
    if constexpr (std::is_same_v<T, float>) {
        return shape.k <= 512    ? TopkNormal<Large<T, P, 512, 3>>::topk
               : shape.k <= 1024 ? TopkNormal<Large<T, P, 1024, 3>>::topk
                                 : TopkNormal<Small<T, P, 4096, 1, 4096, 3>>::topk;
    } else if (shape.k > 1024) {
        return TopkNormal<Large<T, P, 4096, 3>>::topk;
    } else if (Entry wide = of_clusters<P, 16, 8, 4, 3, 2>(shape.segments); wide && shape.length > 16384) {
        return wide;
    } else if (shape.k > 512) {
        return TopkNormal<Large<T, P, 1024, 5>, Small<T, P, 1024, 2, 4096, 3>>::topk;
    } else {
        return TopkNormal<Large<T, P, 512, 5>, Small<T, P, 512, 2, 4096, 4>,
                          Small<T, P, 512, 3, 2048, 2>>::topk;
    }
}

template <class T>
void call(const Operands<T>& of) {
    const auto& [_, rows, length, k] = of.shape;
    Tensor<2> scores{{rows, length}, of.scores, {sizeof(T) == 4 ? kDLFloat : kDLBfloat, 8 * sizeof(T), 1}};
    Tensor<2> indices{{rows, k}, of.indices}, table{{rows, pages_of(of.shape)}, of.table};
    Tensor<1> lengths{{rows}, of.lengths};
    tvm::ffi::Optional<TensorView> none;
    TVMFFIEnvSetStream(kDLCUDA, 0, of.stream, nullptr);
    Entry topk = of.table ? entry<T, true>(of.shape) : entry<T, false>(of.shape);
    topk(scores.view(), none, indices.view(), none, arguments.is_ragged() ? lengths.view() : none, none,
         of.table ? table.view() : none, PAGE_SIZE, k, rows * length * sizeof(T), -1, 0, false);
}

template <class T>
void list_of(const Shape& shape, std::vector<Measurement>& all) {
    const std::string name = "deepselect-index-nondet";
    if (shape.k > 4096 || shape.k % 8 != 0 || shape.length >= MAX_VOCAB_SIZE ||
        shape.length * sizeof(T) % 128) {
        return skip(name, shape,
                    "takes a k of 8, 16, ... 4096, and under 2^23 keys in multiples of 128 bytes");
    }
    add_call<T>(all, name, shape, false, call<T>);
    add_call<T>(all, name, shape, true, call<T>);
}

void list(const Shape& shape, std::vector<Measurement>& all) {
    if (shape.dtype == "f32" || shape.dtype == "bf16") {
        (shape.dtype == "f32" ? list_of<float> : list_of<bf16>)(shape, all);
    }
}

int main(int count, char** values) {
    return run_program(count, values, list);
}
