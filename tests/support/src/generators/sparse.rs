//! Generates cases for the jobs that write [sparse or packed rows](crate::sparse).

use super::options::{full_rows, ragged};
use super::{Case, FormKind, Shape, log_uniform, pick, rng};
use crate::key::{TestKey, infinity, is_nan};
use crate::request::{Mask, Options, Order, Pair, Request, Requirement};
use rand::RngExt;

impl<K: TestKey> Case<K> {
    /// Returns a case with full rows or ragged segments, under a contract that allows only one result. Its
    /// only options are the NaN order and selection by magnitude.
    #[must_use]
    pub fn of_sparse_jobs(seed: u64, kind: FormKind, shape: Shape) -> Self {
        let Shape { segments, row, .. } = shape;
        let rng = &mut rng(seed);
        let Self { request: any, mut keys } = Self::with_any_options(seed, rng, FormKind::Rows, shape);

        // Lengths of every class, and offsets that start above 0.
        let are_rows = kind == FormKind::Rows;
        let first = if are_rows { 0 } else { rng.random_range(0..=row.min(3)) };
        let most = if rng.random() { row } else { row.min(30) };
        let length =
            |nth| if are_rows || nth == seed as usize % segments { row } else { log_uniform(rng, most) };
        let lengths: Vec<usize> = (0..segments).map(length).collect();
        let max_length = seed.is_multiple_of(2).then_some(row);
        let form = if are_rows { full_rows(shape, any.stride) } else { ragged(first, &lengths, max_length) };
        keys.resize((first + lengths.iter().sum::<usize>()) * any.stride, K::default());

        // NaNs that were moved to one end tie only if they are the same.
        let nan = K::from_bits64(pick(rng, &[u64::MAX, infinity::<K>() + 1]));
        keys.iter_mut().filter(|key| is_nan(**key)).for_each(|key| *key = nan);

        let pair = pick(rng, &[Pair::Smaller, Pair::Larger]);
        let order = pick(rng, &[Order::StableSorted, Order::SortedByIndex]);
        let request = Request {
            seed,
            requirement: Requirement::of(pair, order),
            direction: any.direction,
            form,
            stride: any.stride,
            k: any.k,
            options: Options { nans: any.options.nans, by_magnitude: rng.random(), ..Options::NONE },
            ..Request::single(0)
        };
        Self { request, keys }
    }

    /// Adds a random mask to the case. The mask is shared or has one row per segment, is sparse or dense, and
    /// sometimes has a row map.
    #[must_use]
    pub fn masked(mut self) -> Self {
        let rng = &mut rng(!self.request.seed);
        let lengths = self.layout().lengths();
        let longest = lengths.iter().copied().max().unwrap_or(0);
        let has_rows = rng.random_bool(0.7);
        let rows = if has_rows { lengths.len() } else { 1 };
        let width = longest.div_ceil(32).max(1) + rng.random_range(0..2);
        let thinned = pick(rng, &[1, 1, 4]);
        let word = |_| (0..thinned).fold(u32::MAX, |bits, _| bits & rng.random::<u32>());
        let words = (0..rows * width).map(word).collect();
        let row_map =
            rng.random_bool(0.4).then(|| lengths.iter().map(|_| rng.random_range(-1..rows as i32)).collect());
        self.request.options.mask = Some(Mask { pitch: has_rows.then_some(width), row_map, words });
        self
    }
}
