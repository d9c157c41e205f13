//! The shared memory of a block that routes a token. No region has a second use while other warps run.

use crate::apps::route::token::ScoredExpert;
use crate::arch::shared::Shared;
use crate::arch::thread::WARP_SIZE;
use cluster_topk_abi::policy::RouterBlockPolicy;

const MAX_WARPS: u32 = RouterBlockPolicy::MAX_WARPS;
const TOTAL_LIST_SLOTS: u32 = MAX_WARPS * RouterBlockPolicy::MAX_K;

#[derive(Clone, Copy)]
pub(super) struct RouterBlockMemory {
    /// The key of each thread. At the end, the scratch of the first warp.
    pub(super) keys: Shared<u32>,
    /// The term of each expert in a softmax.
    pub(super) softmax_terms: Shared<u32>,
    /// The key of the largest logit of each warp.
    pub(super) warp_max_keys: Shared<u32>,
    /// The key of each group.
    pub(super) group_keys: Shared<u32>,
    /// The keys in the lists of all warps.
    pub(super) list_keys: Shared<u32>,
    /// Their experts.
    pub(super) list_experts: ScoredExpertArray,
    /// The best experts of the token, in order.
    pub(super) ranked_experts: ScoredExpertArray,
}

impl RouterBlockMemory {
    /// # Safety
    ///
    /// The launch provides [`RouterBlockPolicy::SHARED_BYTES`].
    #[inline(always)]
    pub(super) unsafe fn carve() -> Self {
        const TERMS_OFFSET: u32 = 4 * WARP_SIZE * MAX_WARPS;
        const WARP_MAX_KEYS_OFFSET: u32 = TERMS_OFFSET + 4 * WARP_SIZE * MAX_WARPS;
        const GROUP_KEYS_OFFSET: u32 = WARP_MAX_KEYS_OFFSET + 4 * MAX_WARPS;
        const LIST_KEYS_OFFSET: u32 = GROUP_KEYS_OFFSET + 4 * MAX_WARPS;
        const LIST_EXPERTS_OFFSET: u32 = LIST_KEYS_OFFSET + 4 * TOTAL_LIST_SLOTS;
        const RANKED_EXPERTS_OFFSET: u32 = LIST_EXPERTS_OFFSET + 8 * TOTAL_LIST_SLOTS;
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

/// Experts, each above the bits of its score.
#[derive(Clone, Copy)]
pub(super) struct ScoredExpertArray(Shared<u64>);

impl ScoredExpertArray {
    #[inline(always)]
    pub(super) fn load(self, at: u32) -> ScoredExpert {
        let both = self.0.load(at);
        ScoredExpert { expert: (both >> 32) as u32, score: f32::from_bits(both as u32) }
    }

    #[inline(always)]
    pub(super) fn store(self, at: u32, ScoredExpert { expert, score }: ScoredExpert) {
        self.0.store(at, u64::from(expert) << 32 | u64::from(score.to_bits()));
    }
}
