//! Generates calls that the prefill kernel supports.

use super::{
    Case, Distribution, Shape, key_from_score, keys, log_uniform, normal, pick, rng, with_mapped_indices,
};
use crate::key::TestKey;
use crate::request::{IndexMap, IndexType, Options, Order, Pages, Written};
use rand::RngExt;

/// The number of kinds of keys that [`Case::of_prefill`] generates. Consecutive seeds cycle through them.
pub const KINDS_OF_PREFILL: u64 = 6;

impl<K: TestKey> Case<K> {
    /// Returns an indexer's call with random options and outputs that the prefill kernel supports. Over
    /// several seeds, the keys exercise every step of the kernel.
    #[must_use]
    pub fn of_prefill(seed: u64, shape: Shape) -> Self {
        let rng = &mut rng(seed ^ 1 << 60);
        let all = shape.segments * shape.row;
        let with_full_rows = |keys| Self { keys, ..Self::of_full_rows(seed, shape) };
        let mut case = match seed % KINDS_OF_PREFILL {
            0 => Self::of_indexer(seed, shape),
            1 | 2 => Self::of_hard_indexer(seed, shape, all),
            3 => {
                let distribution = Distribution::random(rng);
                with_full_rows(keys(rng, distribution, all))
            }
            // Many ties.
            4 => with_full_rows(
                normal(seed, all).into_iter().map(|score| key_from_score(score.round())).collect(),
            ),
            _ => with_full_rows((0..all).map(|at| misleading_key(at % shape.row, rng.random())).collect()),
        };
        if rng.random_bool(0.6) {
            case = case.into_prefill(shape);
        }

        let request = &mut case.request;
        request.requirement.order = Some(pick(rng, &[Order::Unsorted, Order::SortedByIndex]));
        if let Some(pages) = &mut request.index_map.pages {
            let any = 1 + log_uniform(rng, 2 * shape.row);
            let page_size = pick(rng, &[1, 3, 48, 64, any]);
            let pitch = shape.row / page_size + 1;
            let row_map = pages.row_map.take();
            *pages = Pages { row_map, ..Pages::descending(shape.segments * pitch, pitch, page_size) };
        }
        // The runners have options only for keys with `u32` indices.
        if rng.random_bool(0.35) {
            request.options = Options::NONE;
            request.requirement.order = Some(Order::Unsorted);
            request.written = pick(rng, &OUTPUTS);
            request.index_map = IndexMap::NONE;
            case.request = with_mapped_indices(case.request, case.keys.len());
        } else if rng.random_bool(0.3) {
            case = case.with_wide_indices();
        }
        // The entries of other page tables may not fit another type.
        let has_plain_entries = case.request.written == Written::KeysAndIndices(IndexType::U32);
        if has_plain_entries && rng.random_bool(0.5) { case.with_wide_numbers() } else { case }
    }
}

const OUTPUTS: [Written; 5] = [
    Written::Keys,
    Written::Indices(IndexType::I32),
    Written::Indices(IndexType::I64),
    Written::KeysAndIndices(IndexType::I32),
    Written::KeysAndIndices(IndexType::I64),
];

/// Returns the key at `index` of a row that misleads every sample of the prefill kernel, provided that the
/// row is aligned.
///
/// Outliers stretch the histogram, so that all other keys fall into one bucket. From that bucket, the samples
/// pick the last keys of each group of 32, which are decoys. Most of the remaining keys have one of three
/// adjacent values, which `random` chooses.
#[must_use]
pub fn misleading_key<K: TestKey>(index: usize, random: u8) -> K {
    match index % 32 {
        31 => key_from_score(1.5),
        30 => key_from_score(1.25),
        0 | 8 | 16 | 24 => key_from_score(60_000.0),
        1 | 9 | 17 | 25 => key_from_score(-60_000.0),
        _ => K::from_bits64(key_from_score::<K>(1.0).bits() + u64::from(random % 3)),
    }
}
