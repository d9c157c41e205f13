// Stands in for vLLM's header of this name, which declares all its operators.
#pragma once
#include "torch_utils.h"

// The arguments are scores, lengths, indices, workspace, k, and the greatest length.
using TopK = void(const torch::stable::Tensor&, const torch::stable::Tensor&, torch::stable::Tensor&,
                  torch::stable::Tensor&, int64_t, int64_t);
TopK cooperative_topk, persistent_topk;

// The arguments are scores, starts, ends, indices, rows, the two strides of the scores, and k.
void top_k_per_row_prefill(const torch::stable::Tensor&, const torch::stable::Tensor&,
                           const torch::stable::Tensor&, torch::stable::Tensor&, int64_t, int64_t, int64_t,
                           int64_t);

// `persistent_topk` turns to this one only on GPUs with less than 128 KiB of shared memory for a block.
template <class... Arguments>
void top_k_per_row_decode(const Arguments&...) {
    throw std::runtime_error("the GPU has too little shared memory");
}
