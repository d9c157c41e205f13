//! The shared memory of a block that routes a token. No region has a second use while other warps run.

use crate::apps::route::token::Selected;
use crate::arch::shared::Shared;
use crate::arch::thread::WARP;
use cluster_topk_abi::policy::RouterBlock;

const WARPS: u32 = RouterBlock::MAX_WARPS;
const LISTED: u32 = WARPS * RouterBlock::MAX_K;

#[derive(Clone, Copy)]
pub(super) struct Memory {
    /// The key of each thread. At the end, the scratch of the first warp.
    pub(super) keys: Shared<u32>,
    /// The term of each expert in a softmax.
    pub(super) terms: Shared<u32>,
    /// The key of the largest logit of each warp.
    pub(super) largest_of_warps: Shared<u32>,
    /// The key of each group.
    pub(super) keys_of_groups: Shared<u32>,
    /// The keys in the lists of all warps.
    pub(super) listed_keys: Shared<u32>,
    /// Their experts.
    pub(super) listed: Experts,
    /// The best experts of the token, in order.
    pub(super) ranked: Experts,
}

impl Memory {
    /// # Safety
    ///
    /// The launch provides [`RouterBlock::BYTES`].
    #[inline(always)]
    pub(super) unsafe fn carve() -> Self {
        const TERMS: u32 = 4 * WARP * WARPS;
        const LARGEST_OF_WARPS: u32 = TERMS + 4 * WARP * WARPS;
        const KEYS_OF_GROUPS: u32 = LARGEST_OF_WARPS + 4 * WARPS;
        const LISTED_KEYS: u32 = KEYS_OF_GROUPS + 4 * WARPS;
        const LISTED_EXPERTS: u32 = LISTED_KEYS + 4 * LISTED;
        const RANKED: u32 = LISTED_EXPERTS + 8 * LISTED;
        const { assert!(RANKED + 8 * RouterBlock::MAX_K == RouterBlock::BYTES && WARPS.is_multiple_of(4)) };
        Self {
            keys: Shared::carve(0, WARP * WARPS),
            terms: Shared::carve(TERMS, WARP * WARPS),
            largest_of_warps: Shared::carve(LARGEST_OF_WARPS, WARPS),
            keys_of_groups: Shared::carve(KEYS_OF_GROUPS, WARPS),
            listed_keys: Shared::carve(LISTED_KEYS, LISTED),
            listed: Experts(Shared::carve(LISTED_EXPERTS, LISTED)),
            ranked: Experts(Shared::carve(RANKED, RouterBlock::MAX_K)),
        }
    }
}

/// Experts, each above the bits of its score.
#[derive(Clone, Copy)]
pub(super) struct Experts(Shared<u64>);

impl Experts {
    #[inline(always)]
    pub(super) fn load(self, at: u32) -> Selected {
        let both = self.0.load(at);
        Selected { expert: (both >> 32) as u32, score: f32::from_bits(both as u32) }
    }

    #[inline(always)]
    pub(super) fn store(self, at: u32, Selected { expert, score }: Selected) {
        self.0.store(at, u64::from(expert) << 32 | u64::from(score.to_bits()));
    }
}
