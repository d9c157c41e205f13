//! Generates the calls of a sparse-attention *indexer*, which selects the best-scoring tokens of each row and
//! usually maps their indices through a page table.

use super::options::{full_rows, ragged, sizes};
use super::{Case, FormKind, Shape, deferred_sizes, log_uniform, pick, rng, scores, specials, spoil};
use crate::key::{TestKey, negative_infinity};
use crate::request::{
    Bound, Direction, Form, IndexMap, IndexType, Int, Number, Options, Order, Pages, Part, Request,
    StartsForm, Written,
};
use core::cmp::Ordering;
use rand::RngExt;

impl<K: TestKey> Case<K> {
    /// Returns a case with full rows of contiguous scores, lengths in device memory and unsorted output. It
    /// has no option that excludes keys or forces them into the result.
    #[must_use]
    pub fn of_full_rows(seed: u64, shape: Shape) -> Self {
        let Shape { segments, row, k } = shape;
        let rng = &mut rng(seed);
        let mut case = Self::with_any_options(seed, rng, FormKind::Rows, Shape { row: 1, ..shape });
        let page_size = pick(rng, &[1, 8, 16, 64, 64, 1 << 14]);
        let pitch = k + pick(rng, &[0, 0, 3]);

        let request = &mut case.request;
        request.remove(&[Part::Mask, Part::Always, Part::SkipNegativeInfinity, Part::Kth, Part::Pages]);
        if rng.random_bool(0.7) {
            let pages = row / page_size + 1;
            request.index_map.pages = Some(Pages::descending(segments * pages, pages, page_size));
            request.index_map.offset = None;
        }
        request.requirement.order = Some(Order::Unsorted);
        request.form = full_rows(shape, 1);
        request.row_starts = None;
        request.stride = 1;
        request.k = Number::plain(k);
        request.output_pitch = Some(pitch);
        request.options.keys_pitch = Some(pitch);
        case.set_sizes(deferred_sizes(&vec![row; segments], row));
        case.keys = scores(rng, segments * row);
        case
    }

    /// Like [`Self::of_full_rows`], but the rows have random lengths, as in an inference server. The elements
    /// past the end of a row hold special values, which would change the result if a kernel read them.
    #[must_use]
    pub fn of_indexer(seed: u64, shape: Shape) -> Self {
        let Shape { segments, row, k } = shape;
        let mut case = Self::of_full_rows(seed, shape);
        let rng = &mut rng(!seed);
        let specials = specials::<K>();
        let special_keys = pick(rng, &[0, 0, 0, 1, 5]);
        let masked_share = pick(rng, &[0.0, 0.0, 0.0, 0.1, 0.9]);
        // A server masks keys by the worst infinity.
        let sign = u64::from(case.request.direction == Direction::Smallest) << (K::BITS - 1);
        let masked = K::from_bits64(negative_infinity::<K>() ^ sign);

        let mut lengths = vec![row; segments];
        for (keys, len) in case.keys.chunks_mut(row.max(1)).zip(&mut lengths) {
            let choices = [row, rng.random_range(0..=row), k + log_uniform(rng, row)];
            *len = pick(rng, &choices).min(row);
            keys.iter_mut().filter(|_| rng.random_bool(masked_share)).for_each(|key| *key = masked);
            (0..special_keys).for_each(|_| keys[rng.random_range(0..row)] = pick(rng, &specials));
            keys[*len..].iter_mut().for_each(|key| *key = pick(rng, &specials));
        }
        case.set_sizes(if rng.random_bool(0.8) {
            deferred_sizes(&lengths, row)
        } else {
            sizes(&lengths, row)
        });
        case
    }

    /// Like [`Self::of_indexer`], but [`spoil`] makes the rows hard for a kernel, and some rows are followed
    /// by NaNs. The rows have about `most` keys in total.
    #[must_use]
    pub fn of_hard_indexer(seed: u64, shape: Shape, most: usize) -> Self {
        let mut case = Self::of_indexer(seed, shape);
        let rng = &mut rng(seed ^ 1 << 62);
        let best =
            if case.request.direction == Direction::Largest { Ordering::Greater } else { Ordering::Less };
        let long_row = rng.random_range(0..shape.segments);
        let mut keys_left = most.saturating_sub(shape.row);

        let mut lengths = case.layout().lengths();
        for (nth, (keys, len)) in case.keys.chunks_mut(shape.row).zip(&mut lengths).enumerate() {
            if nth != long_row {
                if *len > keys_left {
                    *len = log_uniform(rng, (2 * shape.k).min(*len));
                }
                keys_left = keys_left.saturating_sub(*len);
            } else if seed.is_multiple_of(2) {
                *len = shape.row;
            }
            spoil(rng, &mut keys[..*len], shape.k, best);
            if rng.random() {
                keys[*len..].fill(K::from_bits64(pick(rng, &[u64::MAX, (1 << (K::BITS - 1)) - 1])));
            }
        }
        case.set_sizes(deferred_sizes(&lengths, shape.row));
        case
    }

    /// Turns an indexer's call into a server's prefill call, in which each row has a start, and the page
    /// table may have a row map. The elements before a start hold special values, which would change the
    /// result if a kernel read them.
    #[must_use]
    pub fn into_prefill(mut self, shape: Shape) -> Self {
        let rng = &mut rng(self.request.seed ^ 1 << 61);
        let specials = specials::<K>();
        let mut lengths = self.layout().lengths();
        let mut starts = Vec::new();
        for (keys, len) in self.keys.chunks_mut(shape.row).zip(&mut lengths) {
            let choices = [0, rng.random_range(0..8), log_uniform(rng, shape.row / 4)];
            let start = pick(rng, &choices).min(shape.row);
            *len = (shape.row - start).min(*len);
            keys.rotate_right(start);
            keys[..start].fill_with(|| pick(rng, &specials));
            starts.push(start as i64);
        }
        self.set_sizes(deferred_sizes(&lengths, shape.row));
        self.request.row_starts = Some(starts);
        self.request.starts_form = pick(rng, &[StartsForm::Narrow, StartsForm::WithEnds]);
        if let Some(pages) = self.request.index_map.pages.as_mut().filter(|_| rng.random_bool(0.7)) {
            let rows = 0..shape.segments.min(i16::MAX as usize) as i16;
            pages.row_map = Some(lengths.iter().map(|_| rng.random_range(rows.clone())).collect());
        }
        self
    }

    /// Changes some or all of an indexer call's lengths, starts, ends and page table to 64-bit integers.
    #[must_use]
    pub fn with_wide_numbers(mut self) -> Self {
        let request = &mut self.request;
        let rng = &mut rng(request.seed ^ 1 << 59);
        if let Form::Rows { size: Number::Sequence(_, int, _), .. } = &mut request.form {
            *int = pick(rng, &[Int::I64, Int::I64, Int::U64, Int::I32]);
        }
        let has_row_map = request.index_map.pages.as_ref().is_some_and(|pages| pages.row_map.is_some());
        let with_lengths = if has_row_map { StartsForm::Narrow } else { StartsForm::Wide };
        request.starts_form = pick(rng, &[StartsForm::WideWithEnds, StartsForm::WideWithEnds, with_lengths]);
        if let Some(pages) = &mut request.index_map.pages {
            pages.int = pick(rng, &[Int::I64, Int::I64, Int::U64, Int::U32]);
        }
        self
    }

    /// Changes an indexer's call to write 64-bit indices, usually with offsets or pages that need that width.
    /// It also removes the options, because the runners support options only with `u32` indices.
    #[must_use]
    pub fn with_wide_indices(mut self) -> Self {
        let segments = self.layout().segments.len();
        let request = &mut self.request;
        let rng = &mut rng(request.seed ^ 1 << 58);
        request.options = Options::NONE;
        request.written =
            pick(rng, &[Written::Indices(IndexType::I64), Written::KeysAndIndices(IndexType::I64)]);
        let (int, far) = pick(
            rng,
            &[(Int::I32, -1 << 30), (Int::U32, 3 << 30), (Int::I64, -5 << 32), (Int::U64, 9 << 32)],
        );
        if let Some(pages) = &mut request.index_map.pages {
            pages.int = int;
            pages.entries.iter_mut().for_each(|entry| *entry += far);
        } else {
            request.index_map.offset = match rng.random_range(0..5) {
                0 => Some(Number::Immediate(far, int, None)),
                1 => Some(Number::Deferred(far, int, Bound::None)),
                2 => Some(Number::Sequence((far..).take(segments).collect(), int, Bound::None)),
                _ => None,
            };
        }
        self
    }

    /// Changes an indexer's call to skip −∞, and sets a random fraction of the keys to −∞: none, many, or so
    /// many that fewer than `k` keys remain.
    #[must_use]
    pub fn with_skipped_keys(mut self) -> Self {
        let rng = &mut rng(self.request.seed ^ 1 << 57);
        let share = pick(rng, &[0.0, 0.5, 0.97, 0.999, 1.0]);
        let skipped = K::from_bits64(negative_infinity::<K>());
        self.keys.iter_mut().filter(|_| rng.random_bool(share)).for_each(|key| *key = skipped);
        self.request.options.skips_negative_infinity = true;
        self.request.direction = Direction::Largest;
        self
    }

    /// Randomly gives an indexer's call some features that other callers of the fast path use: sorted output,
    /// 64-bit arguments or indices, no index output, or skipped keys.
    #[must_use]
    pub fn with_any_fast_form(mut self) -> Self {
        let rng = &mut rng(self.request.seed ^ 1 << 56);
        let orders = [Order::Unsorted, Order::Unsorted, Order::Sorted, Order::StableSorted];
        self.request.requirement.order = Some(pick(rng, &orders));
        if rng.random_bool(0.4) {
            self = self.with_wide_numbers();
        }
        match rng.random_range(0..12) {
            0..4 => self.with_wide_indices(),
            4..7 => self.with_skipped_keys(),
            7 => {
                let request = Request {
                    options: Options::NONE,
                    index_map: IndexMap::NONE,
                    written: Written::Keys,
                    ..self.request
                };
                Self { request, ..self }
            }
            _ => self,
        }
    }

    /// Returns a case with ragged segments of scores. The first has `shape.row` keys, the second has up to
    /// 2,000, which is too many for a warp, and the others are short.
    #[must_use]
    pub fn of_one_long_row(seed: u64, shape: Shape) -> Self {
        let mut case = Self::of_full_rows(seed, Shape { row: 1, ..shape });
        let rng = &mut rng(!seed);
        let mut lengths: Vec<usize> = (0..shape.segments).map(|_| log_uniform(rng, 50)).collect();
        for (len, long) in lengths.iter_mut().zip([shape.row, shape.row.min(2000)]) {
            *len = long;
        }
        case.request.form = ragged(0, &lengths, Some(shape.row));
        case.request.remove(&[Part::Pages]);
        case.keys = scores(rng, lengths.iter().sum());
        case
    }
}
