//! Cases of a given shape that go to the limits of a GPU's kernels, and the parts that a case can do without.

use super::{Case, Form, Pages, negative_infinity};
use crate::generators::{log_uniform, pick, rng, scores, specials, spoil};
use crate::key::TestKey;
use crate::request::Direction;
use cluster_topk::NanOrder;
use cluster_topk::requirement::OutputOrdering;
use core::cmp::Ordering;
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
        let [states_bound, are_mixed, is_mask_short, has_an_end] =
            [0.6, 0.6, 0.3, 0.4].map(|p| rng.random_bool(p));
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
        if has_an_end {
            // Kernels take the worst pattern for a key that is absent, and no bound lies before the best.
            let top = 1 << (K::BITS - 1);
            let mut ends = [0, top - 1, top, u64::MAX].map(K::from_bits64);
            ends.sort_by(|&one, &other| one.order(other));
            let (end, share) = (pick(rng, &[ends[0], ends[3]]), pick(rng, &[0.01, 0.5, 0.99, 1.0]));
            case.keys.iter_mut().filter(|_| rng.random_bool(share)).for_each(|key| *key = end);
        }
        case
    }

    /// Full rows of adjacent scores with their lengths on the device, unsorted output, and no option that
    /// changes which keys are selected.
    #[must_use]
    pub fn of_full_rows(seed: u64, shape: Shape) -> Self {
        let (Shape { segments, row, k }, rng) = (shape, &mut rng(seed));
        let any = Self::generate(seed, rng, Form::Rows, 1, Shape { row: 1, ..shape });
        let (page_size, pitch) = (pick(rng, &[1, 8, 16, 64, 64, 1 << 14]), k + pick(rng, &[0, 0, 3]));
        let pages = rng.random_bool(0.7).then(|| {
            let pitch = row / page_size + 1;
            Pages { len: segments * pitch, pitch, page_size, row_map: None }
        });
        let mut case = Self {
            keys: scores(rng, segments * row),
            begins: (0..segments).map(|segment| (segment * row) as u32).collect(),
            ends: (1..=segments).map(|segment| (segment * row) as u32).collect(),
            stride: 1,
            ks: Vec::new(),
            keys_pitch: pitch,
            offset: any.offset.filter(|_| pages.is_none()),
            states_bound: true,
            starts: None,
            k,
            pitch,
            row,
            pages,
            ..any
        };
        case.contract.ordering = OutputOrdering::Unsorted;
        [Part::Mask, Part::Always, Part::SkipNegativeInfinity, Part::Kth]
            .into_iter()
            .for_each(|part| case.remove(part));
        case
    }

    /// The call of a server's indexer: [such rows](Self::of_full_rows) of any length, behind which lie keys
    /// that would spoil the answer.
    #[must_use]
    pub fn of_indexer(seed: u64, shape: Shape) -> Self {
        let (mut case, rng, specials) = (Self::of_full_rows(seed, shape), &mut rng(!seed), specials::<K>());
        let (strange, masked) = (pick(rng, &[0, 0, 0, 1, 5]), pick(rng, &[0.0, 0.0, 0.0, 0.1, 0.9]));
        let mask = K::from_bits64(
            negative_infinity::<K>() ^ u64::from(case.direction == Direction::Smallest) << (K::BITS - 1),
        );
        for (keys, end) in case.keys.chunks_mut(shape.row.max(1)).zip(&mut case.ends) {
            let lengths = [shape.row, rng.random_range(0..=shape.row), shape.k + log_uniform(rng, shape.row)];
            let len = pick(rng, &lengths).min(shape.row);
            *end -= (shape.row - len) as u32;
            keys.iter_mut().filter(|_| rng.random_bool(masked)).for_each(|key| *key = mask);
            (0..strange).for_each(|_| keys[rng.random_range(0..shape.row)] = pick(rng, &specials));
            keys[len..].iter_mut().for_each(|key| *key = pick(rng, &specials));
        }
        Self { states_bound: rng.random_bool(0.8), ..case }
    }

    /// [Such a call](Self::of_indexer) whose rows have about `most` keys together, each with
    /// [something](spoil) that misleads a kernel. Behind some lie NaNs.
    #[must_use]
    pub fn of_hard_indexer(seed: u64, shape: Shape, most: usize) -> Self {
        let (mut case, rng) = (Self::of_indexer(seed, shape), &mut rng(seed ^ 1 << 62));
        let best = if case.direction == Direction::Largest { Ordering::Greater } else { Ordering::Less };
        let (long, mut left) = (rng.random_range(0..shape.segments), most.saturating_sub(shape.row));
        for (nth, keys) in case.keys.chunks_mut(shape.row).enumerate() {
            let mut len = (case.ends[nth] - case.begins[nth]) as usize;
            if nth == long && seed.is_multiple_of(2) {
                len = shape.row;
            } else if nth != long {
                len = if len <= left { len } else { log_uniform(rng, len.min(2 * shape.k)) };
                left = left.saturating_sub(len);
            }
            case.ends[nth] = case.begins[nth] + len as u32;
            spoil(rng, &mut keys[..len], shape.k, best);
            if rng.random() {
                keys[len..].fill(K::from_bits64(pick(rng, &[u64::MAX, (1 << (K::BITS - 1)) - 1])));
            }
        }
        Self { states_bound: true, ..case }
    }

    /// Ragged scores: one row is full, one too long for a warp, and the others are short.
    #[must_use]
    pub fn of_one_long_row(seed: u64, shape: Shape) -> Self {
        let (mut case, rng) = (Self::of_full_rows(seed, Shape { row: 1, ..shape }), &mut rng(!seed));
        let mut end = 0;
        for nth in 0..shape.segments {
            case.begins[nth] = end;
            end += [shape.row, shape.row.min(2000)].get(nth).map_or(log_uniform(rng, 50), |&len| len) as u32;
            case.ends[nth] = end;
        }
        Self { form: Form::Ragged, keys: scores(rng, end as usize), row: shape.row, pages: None, ..case }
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
