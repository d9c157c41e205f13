//! What a block tries if the first bound of a long row is of no use. All blocks of the row take the same
//! steps, since they have the same sample.
//!
//! * A bound on a [plateau](super::plateau) is raised above it.
//! * A split row gets a sample of single keys, which is [certain](crate::select::serving::split::trust).
//! * The sample is counted again over the range around the bound.

use super::LongRow;
use super::filter::{BUCKETS, Filter};
use super::memory::{Bound, clear};
use super::sample::{Columns, STEEP, Sampled, safe_rank};
use crate::arch::float::max_or_nan;
use crate::arch::{begin_stage, block, opaque};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::primitives::strided;
use crate::select::serving::counts::bucket_of;
use crate::select::serving::memory::Exchange;
use crate::select::serving::runs::drawn;
use crate::select::serving::split::trust::{LANES_OF_RUN, is_in_doubt};
use crate::select::serving::thread_index;
use cluster_topk_abi::scrambled;
use core::array::from_fn;

/// The most times that a sample is counted again.
const RECOUNTS: u32 = 3;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Whether the columns that pass a filter cast doubt on the sample.
    ///
    /// # Safety
    ///
    /// That of [`is_in_doubt`].
    #[inline(always)]
    pub(super) unsafe fn is_in_doubt(
        &self,
        columns: Columns,
        filter: Filter,
        pairs: &mut Region<u32>,
    ) -> bool {
        let passing = columns.into_iter().map(|key| u32::from(key >= -filter.minus_bound)).sum();
        is_in_doubt(passing, THREADS / LANES_OF_RUN, pairs)
    }

    /// Stores another filter. It is closed if none is of use.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, behind [`find_bound`](Self::find_bound).
    #[inline(always)]
    pub(super) unsafe fn retry_bound(
        &self,
        mut columns: Columns,
        bound: &mut Bound,
        obstacles: &mut Region<u32>,
        exchange: &mut Exchange,
    ) {
        let mut recounts = 0;
        let mut step = self.step();
        loop {
            let sampled = bound.sampled.load();
            let (filter, bucket) = sampled.filter(safe_rank(sampled.mean), &bound.histogram);
            let has_ended = sampled.top.is_nan()
                || self.is_crowded(bucket, step)
                    && self.take_plateau(columns, (filter, bucket), bound, obstacles, exchange)
                || recounts == RECOUNTS;
            if has_ended {
                return;
            }
            begin_stage!("recount");
            let range = if self.is_split() && recounts == 0 {
                step = self.step_of_single_keys();
                columns = self.single_keys(step);
                self.range(columns, exchange)
            } else {
                around_bound(sampled, &bound.histogram)
            };
            block::sync();
            clear(&mut bound.histogram);
            block::sync();
            // Opaque, so that the loop is not unrolled.
            recounts = opaque(recounts + 1);
            let too_far = if recounts == RECOUNTS { u32::MAX } else { STEEP };
            self.count_sample(columns, range, [step, too_far], bound, obstacles);
            block::sync();
            if bound.filter.load().is_open {
                return;
            }
        }
    }

    /// The greatest step whose candidates are expected to take at most half of their room.
    ///
    /// Each single key is a request of its own to the cache, and all blocks ask for the same ones. With the
    /// first sample's step, that takes longer than to read a row of millions of keys.
    #[inline(always)]
    fn step_of_single_keys(&self) -> u32 {
        let rows = &self.row.rows;
        let room = self.row.parameter.get().plan.slab.min(rows.long.room * self.reader.size);
        // A safe rank leaves k + 4 √(k × step) + 5 × step keys, which is at most 3 × k + 7 × step.
        let sparsest = (room / 2).saturating_sub(3 * rows.k) / 7;
        sparsest.min(self.row.len / (4 * THREADS)).max(self.step())
    }

    /// The columns of a sample that has one key of each `step`. The keys of a column lie far apart, so that
    /// the best keys of a sorted row do not hide each other.
    #[inline(always)]
    fn single_keys(&self, step: u32) -> Columns {
        let len = self.row.len;
        let mut columns = [f32::NEG_INFINITY; 2];
        for first in strided(thread_index() * step, len, 4 * THREADS * step) {
            let indices: [u32; 4] = from_fn(|nth| {
                let start = first + nth as u32 * THREADS * step;
                start + drawn(scrambled(start), step)
            });
            let keys = self.row.load_signed(indices.map(|index| index.min(len - 1)));
            let key = |nth: usize| if indices[nth] < len { keys[nth] } else { f32::NEG_INFINITY };
            columns = from_fn(|nth| max_or_nan(columns[nth], max_or_nan(key(nth), key(nth + 2))));
        }
        columns
    }
}

/// The range from below twice the rank of the bound to above an eighth of it.
///
/// # Safety
///
/// All lanes of a warp call it together, behind the barrier that has followed the counting.
#[inline(always)]
unsafe fn around_bound(sampled: Sampled, histogram: &Region<u32>) -> [f32; 2] {
    let (rank, buckets) = (safe_rank(sampled.mean), sampled.buckets());
    let [low, high] = [2 * rank, rank / 8 + 1].map(|rank| bucket_of::<8>(histogram.get(), rank).index);
    [
        if low + 1 < BUCKETS - 1 { buckets.floor(low + 1) } else { sampled.least },
        if (1..BUCKETS).contains(&high) { buckets.floor(high - 1) } else { sampled.top },
    ]
}
