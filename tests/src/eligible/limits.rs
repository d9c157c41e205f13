//! Cases of a given shape that go to the limits of a GPU's kernels, and the parts that a case can do without.

use super::{Case, Form};
use crate::generators::{log_uniform, pick, rng};
use crate::key::TestKey;
use crate::request::Direction;
use cluster_topk::NanOrder;
use cluster_topk::requirement::OutputOrdering;
use rand::RngExt;

/// The sizes of a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    /// The number of segments.
    pub segments: usize,
    /// The most keys of one.
    pub row: usize,
    /// The most items of one.
    pub k: usize,
}

/// What a case may have beyond a plain call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are those of the request")]
pub enum Part {
    TieCounts,
    KeysPitch,
    Mask,
    Always,
    NanOrder,
    SkipNegativeInfinity,
    Pages,
    IndexOffsets,
    Kth,
    RawIndices,
    ItemCounts,
    FillToPitch,
    SortedByIndex,
}

impl Part {
    /// All of them. No selecting kernel serves the first two.
    pub const ALL: [Self; 13] = [
        Self::TieCounts,
        Self::KeysPitch,
        Self::Mask,
        Self::Always,
        Self::NanOrder,
        Self::SkipNegativeInfinity,
        Self::Pages,
        Self::IndexOffsets,
        Self::Kth,
        Self::RawIndices,
        Self::ItemCounts,
        Self::FillToPitch,
        Self::SortedByIndex,
    ];
}

impl<K: TestKey> Case<K> {
    /// A case for a GPU. Its mask may be shorter than a segment, which the CPU engine refuses.
    #[must_use]
    pub fn of_shape(seed: u64, shape: Shape) -> Self {
        // What follows has random numbers of its own, so that it stays the same while a shape shrinks.
        let (of_keys, rng) = (&mut rng(seed), &mut rng(!seed));
        let form = pick(rng, &[Form::Rows, Form::Rows, Form::Rows, Form::Ragged, Form::Windows, Form::Axis]);
        let inner = if form == Form::Axis { shape.segments } else { 1 };
        let [states_bound, are_mixed, is_mask_short, has_worst_keys] =
            [0.6, 0.6, 0.3, 0.3].map(|p| rng.random_bool(p));
        let mut case = Self { states_bound, ..Self::generate(seed, of_keys, form, inner, shape) };
        if form == Form::Rows && case.starts.is_none() && states_bound && are_mixed {
            for (begin, end) in case.begins.iter().zip(&mut case.ends).filter(|_| of_keys.random_bool(0.7)) {
                *end = begin + log_uniform(rng, shape.row) as u32;
            }
        }
        if is_mask_short
            && (matches!(form, Form::Ragged | Form::Windows) || form == Form::Rows && states_bound)
        {
            let words = (1 + log_uniform(rng, case.mask_pitch)).min(case.mask_pitch);
            let rows = case.mask.iter_mut().filter(|_| words > 0);
            rows.for_each(|all| {
                *all = all.chunks(case.mask_pitch).flat_map(|row| &row[..words]).copied().collect()
            });
            case.mask_pitch = words;
        }
        if has_worst_keys {
            // Kernels take this pattern for a key that is absent.
            let top = 1 << (K::BITS - 1);
            let ends = [0, top - 1, top, u64::MAX].map(K::from_bits64).into_iter();
            let worst = match case.direction {
                Direction::Largest => ends.min_by(|&one, &other| one.order(other)),
                Direction::Smallest => ends.max_by(|&one, &other| one.order(other)),
            };
            let share = pick(rng, &[0.01, 0.5, 0.99]);
            let keys = case.keys.iter_mut().filter(|_| rng.random_bool(share));
            keys.for_each(|key| *key = worst.expect("there are four"));
        }
        case
    }

    /// Takes a part away.
    pub fn remove(&mut self, part: Part) {
        match part {
            Part::TieCounts => self.tells_ties = false,
            Part::KeysPitch => self.keys_pitch = self.pitch,
            Part::Mask => (self.mask, self.mask_rows) = (None, None),
            Part::Always => (self.first, self.last) = (0, 0),
            Part::NanOrder => self.nans = NanOrder::BySignAndPayload,
            Part::SkipNegativeInfinity => self.skips_negative_infinity = false,
            Part::Pages => self.pages = None,
            Part::IndexOffsets => self.offset = None,
            Part::Kth => self.tells_kth = false,
            Part::RawIndices => self.tells_raw_indices = false,
            Part::ItemCounts => self.tells_item_counts = false,
            Part::FillToPitch => self.fills_to_pitch = false,
            Part::SortedByIndex if self.contract.is_by_index() => {
                self.contract.ordering = OutputOrdering::Unsorted;
            }
            Part::SortedByIndex => {}
        }
    }
}
