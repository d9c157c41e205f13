/// How the experts of a mixture lie in groups, and how many of them serve a token. 16 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct RouterShape {
    /// All experts, 1 to [`MAX_EXPERTS`](Self::MAX_EXPERTS).
    pub experts: u32,
    /// Their groups, 1 to [`MAX_GROUPS`](Self::MAX_GROUPS), which divide the experts evenly.
    pub groups: u32,
    /// Groups that serve a token, 1 to `groups`.
    pub best_groups: u32,
    /// Experts that serve a token, at most [`MAX_K`](Self::MAX_K) and the experts of `best_groups` groups.
    pub k: u32,
}

impl RouterShape {
    /// The most experts: the kernel keeps their scores in shared memory.
    pub const MAX_EXPERTS: u32 = 1024;
    /// The most groups: one for each lane of a warp.
    pub const MAX_GROUPS: u32 = 32;
    /// The most experts of a token, likewise.
    pub const MAX_K: u32 = 32;

    /// The experts of a group.
    #[must_use]
    #[inline(always)]
    pub const fn group_size(self) -> u32 {
        let groups = if self.groups == 0 { 1 } else { self.groups };
        let size = self.experts / groups;
        if size == 0 { 1 } else { size }
    }

    /// The sum of two scores, by which experts and groups are selected: −∞ if it is not a number.
    #[must_use]
    #[inline(always)]
    pub const fn sum(one: f32, other: f32) -> f32 {
        let sum = one + other;
        if sum.is_nan() { f32::NEG_INFINITY } else { sum }
    }

    /// One of the weights whose sum is `sum`, scaled so that it becomes `wanted`. No factor does that for a sum of 0, so the weight stays.
    #[must_use]
    #[inline(always)]
    pub const fn scaled(weight: f32, sum: f32, wanted: f32) -> f32 {
        if sum == 0.0 { weight } else { weight / sum * wanted }
    }
}

/// Parameters of the kernel `route`. 64 bytes, aligned to 8.
#[derive(Clone, Copy, Debug, PartialEq)]
#[repr(C)]
pub struct RouteParams {
    /// Device address of the scores, an `f32` for each expert of each token.
    pub scores: u64,
    /// Device address of what is added to them for the selection, an `f32` for each expert; 0 for nothing.
    pub bias: u64,
    /// Device address of the numbers of the selected experts, `k` `u32` for each token.
    pub experts: u64,
    /// Device address of their weights, as many `f32`.
    pub weights: u64,
    /// Groups and experts.
    pub shape: RouterShape,
    /// The number of tokens.
    pub tokens: u32,
    /// Whether the weights of a token are scaled to a sum, 0 or 1.
    pub scales: u32,
    /// That sum.
    pub weight_sum: f32,
    /// Zero.
    pub reserved: u32,
}

impl RouteParams {
    /// Threads of a block, a warp for each token.
    pub const THREADS: u32 = 128;

    /// Dynamic shared memory of a block, in bytes: a score for each expert and warp.
    #[must_use]
    pub const fn shared_bytes(experts: u32) -> u32 {
        4 * experts * (Self::THREADS / 32)
    }
}

const _: () = {
    use core::mem::{align_of, offset_of, size_of};
    assert!(size_of::<RouteParams>() == 64 && align_of::<RouteParams>() == 8);
    assert!(offset_of!(RouteParams, shape) == 32 && offset_of!(RouteParams, weight_sum) == 56);
    // What every GPU gives without being asked.
    assert!(RouteParams::shared_bytes(RouterShape::MAX_EXPERTS) <= 48 << 10);
};
