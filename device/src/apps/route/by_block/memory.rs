//! The shared memory of a block that routes one token. No region is reused while another warp may still
//! access it.

use crate::apps::route::token::ScoredExpert;
use crate::arch::shared::Shared;
use crate::arch::thread::WARP_SIZE;
use cluster_topk_abi::policy::RouterBlockPolicy;

const MAX_WARPS: u32 = RouterBlockPolicy::MAX_WARPS;
const TOTAL_LIST_SLOTS: u32 = MAX_WARPS * RouterBlockPolicy::MAX_K;

/// The handles to the regions of the block's shared memory.
#[derive(Clone, Copy)]
pub(super) struct RouterBlockMemory {
    /// The key of each thread's expert. At the end, the first warp reuses this region as scratch memory.
    pub(super) keys: Shared<u32>,
    /// The numerator of each expert's softmax score.
    pub(super) softmax_terms: Shared<u32>,
    /// The largest logit of each warp, encoded by `to_descending_key`.
    pub(super) warp_max_keys: Shared<u32>,
    /// The key by which each group of experts is rated.
    pub(super) group_keys: Shared<u32>,
    /// The keys in each warp's sorted list. The lists are stored consecutively.
    pub(super) list_keys: Shared<u32>,
    /// The experts that correspond to `list_keys`.
    pub(super) list_experts: ScoredExpertArray,
    /// The token's k best experts, best first.
    pub(super) ranked_experts: ScoredExpertArray,
}

impl RouterBlockMemory {
    /// Divides the block's dynamic shared memory into its regions.
    ///
    /// # Safety
    ///
    /// The launch must provide [`RouterBlockPolicy::SHARED_BYTES`] of dynamic shared memory.
    #[inline(always)]
    pub(super) unsafe fn carve() -> Self {
        // The offsets are in bytes. A key or a term takes 4 bytes, and a `ScoredExpert` takes 8.
        const TERMS_OFFSET: u32 = 4 * WARP_SIZE * MAX_WARPS;
        const WARP_MAX_KEYS_OFFSET: u32 = TERMS_OFFSET + 4 * WARP_SIZE * MAX_WARPS;
        const GROUP_KEYS_OFFSET: u32 = WARP_MAX_KEYS_OFFSET + 4 * MAX_WARPS;
        const LIST_KEYS_OFFSET: u32 = GROUP_KEYS_OFFSET + 4 * MAX_WARPS;
        const LIST_EXPERTS_OFFSET: u32 = LIST_KEYS_OFFSET + 4 * TOTAL_LIST_SLOTS;
        const RANKED_EXPERTS_OFFSET: u32 = LIST_EXPERTS_OFFSET + 8 * TOTAL_LIST_SLOTS;
        // `MAX_WARPS` must be a multiple of 4 because the ranking loads `group_keys` in vectors of four.
        const {
            assert!(
                RANKED_EXPERTS_OFFSET + 8 * RouterBlockPolicy::MAX_K == RouterBlockPolicy::SHARED_BYTES
                    && MAX_WARPS.is_multiple_of(4)
            )
        };
        Self {
            keys: Shared::carve(0, WARP_SIZE * MAX_WARPS),
            softmax_terms: Shared::carve(TERMS_OFFSET, WARP_SIZE * MAX_WARPS),
            warp_max_keys: Shared::carve(WARP_MAX_KEYS_OFFSET, MAX_WARPS),
            group_keys: Shared::carve(GROUP_KEYS_OFFSET, MAX_WARPS),
            list_keys: Shared::carve(LIST_KEYS_OFFSET, TOTAL_LIST_SLOTS),
            list_experts: ScoredExpertArray(Shared::carve(LIST_EXPERTS_OFFSET, TOTAL_LIST_SLOTS)),
            ranked_experts: ScoredExpertArray(Shared::carve(RANKED_EXPERTS_OFFSET, RouterBlockPolicy::MAX_K)),
        }
    }
}

/// An array of [`ScoredExpert`]s in shared memory. Each `u64` has the expert in its high half, and the bits
/// of the score in its low half.
#[derive(Clone, Copy)]
pub(super) struct ScoredExpertArray(Shared<u64>);

impl ScoredExpertArray {
    #[inline(always)]
    pub(super) fn load(self, slot: u32) -> ScoredExpert {
        let packed = self.0.load(slot);
        ScoredExpert { expert: (packed >> 32) as u32, score: f32::from_bits(packed as u32) }
    }

    #[inline(always)]
    pub(super) fn store(self, slot: u32, ScoredExpert { expert, score }: ScoredExpert) {
        self.0.store(slot, u64::from(expert) << 32 | u64::from(score.to_bits()));
    }
}
