//! Cases for sparse and packed rows, and their answers by a full sort.

use super::{Case, Form, Shape, infinity};
use crate::generators::{log_uniform, pick, rng};
use crate::key::TestKey;
use cluster_topk::requirement::{Contract, OutputOrdering, TieBreak};
use rand::RngExt;

impl<K: TestKey> Case<K> {
    /// Full rows or ragged segments, under a contract that pins the result. Of its options only the `k`s and
    /// the order of keys count, and it has no mask.
    #[must_use]
    pub fn of_jobs(seed: u64, form: Form, shape: Shape) -> Self {
        let (Shape { segments, row, .. }, rng) = (shape, &mut rng(seed));
        let mut case = Self::generate(seed, rng, Form::Rows, 1, shape);
        // Lengths of every class, and offsets that start above 0.
        let mut end = if form == Form::Ragged { rng.random_range(0..=row.min(3)) } else { 0 };
        let most = if rng.random() { row } else { row.min(30) };
        for nth in 0..segments {
            case.begins[nth] = end as u32;
            end += if form == Form::Rows || nth == seed as usize % segments {
                row
            } else {
                log_uniform(rng, most)
            };
            case.ends[nth] = end as u32;
        }
        case.keys.resize(end * case.stride, K::default());
        // NaNs that were moved to one end tie only if they are the same.
        let (top, nan) = (1 << (K::BITS - 1), K::from_bits64(pick(rng, &[u64::MAX, infinity::<K>() + 1])));
        case.keys
            .iter_mut()
            .filter(|key| K::FLOAT && key.bits() % top > infinity::<K>())
            .for_each(|key| *key = nan);
        let tie_break = pick(rng, &[TieBreak::PreferSmallerIndex, TieBreak::PreferLargerIndex]);
        let ordering = pick(rng, &[OutputOrdering::StableSorted, OutputOrdering::SortedByIndex]);
        Self {
            form,
            contract: Contract { tie_break, ordering, ..Contract::DEFAULT },
            by_magnitude: rng.random(),
            mask: None,
            mask_rows: None,
            skips_negative_infinity: false,
            ..case
        }
    }

    /// The same with a mask: shared or with a row for each segment, thin or dense, and now and then with a
    /// row map.
    #[must_use]
    pub fn masked(self) -> Self {
        let rng = &mut rng(!self.seed);
        let segments = self.begins.len();
        let each = rng.random_bool(0.7);
        let rows = if each { segments } else { 1 };
        let mask_pitch = self.row.div_ceil(32).max(1) + rng.random_range(0..2);
        let thinned = pick(rng, &[1, 1, 4]);
        let mut word = || (0..thinned).fold(u32::MAX, |bits, _| bits & rng.random::<u32>());
        let mask = Some((0..rows * mask_pitch).map(|_| word()).collect());
        let mask_rows =
            rng.random_bool(0.4).then(|| (0..segments).map(|_| rng.random_range(-1..rows as i32)).collect());
        Self { mask, each, mask_pitch, mask_rows, ..self }
    }

    /// The indices of a segment's items, as they are written.
    fn items(&self, segment: usize) -> Vec<usize> {
        let key = |index: usize| self.keys[self.element(segment, index)];
        let mut items = Vec::from_iter(0..(self.ends[segment] - self.begins[segment]) as usize);
        items.retain(|&index| self.allows(segment, index));
        if self.contract.tie_break == TieBreak::PreferLargerIndex {
            items.reverse();
        }
        items.sort_by(|&l, &r| self.best_first(key(l), key(r)));
        items.truncate(self.k_of(segment));
        items.sort_unstable();
        if self.contract.ordering == OutputOrdering::StableSorted {
            items.sort_by(|&l, &r| self.best_first(key(l), key(r)));
        }
        items
    }

    /// The bits of rows with one element between them, which holds 9: what `kept` makes of each item, or else
    /// of each key what `dropped` does.
    #[must_use]
    pub fn sparse(&self, kept: fn(u64) -> u64, dropped: fn(u64) -> u64) -> Vec<u64> {
        let rows = (0..self.begins.len()).flat_map(|segment| {
            let bits = |index: usize| self.keys[self.element(segment, index)].bits();
            let mut row = Vec::from_iter((0..self.row).map(|index| dropped(bits(index))).chain([9]));
            self.items(segment).into_iter().for_each(|index| row[index] = kept(bits(index)));
            row
        });
        rows.collect()
    }

    /// The bits of the packed keys, their indices, and the offsets. A 9 follows each.
    #[must_use]
    pub fn packed(&self, are_global: bool) -> (Vec<u64>, Vec<i64>, Vec<i64>) {
        let (mut keys, mut indices, mut offsets) = (Vec::new(), Vec::new(), vec![0]);
        for (segment, &begin) in self.begins.iter().enumerate() {
            for index in self.items(segment) {
                keys.push(self.keys[self.element(segment, index)].bits());
                indices.push(index as i64 + if are_global { begin.into() } else { 0 });
            }
            offsets.push(keys.len() as i64);
        }
        ([keys, vec![9]].concat(), [indices, vec![9]].concat(), [offsets, vec![9]].concat())
    }
}

/// Has `$run` run the jobs of such a case with keys of type `$K`: for rows the three of `sparsity`, else the
/// packed one. `$upload` and `$download` copy buffers, none of which is empty.
#[macro_export]
macro_rules! check_sparse_jobs {
    ($K:ty, $case:expr, $engine:expr, $run:expr, $upload:expr, $download:expr) => {{
        use cluster_topk::args::{Argument, Deferred, DeferredSequence};
        use cluster_topk::sparsity::{flag_best, sparsify, sparsify_in_place};
        use cluster_topk::{Direction, Env, Mask, Segments, select};
        let (case, nine) = ($case, <$K>::from_bits64(9));
        let env = &Env::new($engine).require_contract(case.contract).expect("it is legal");
        let (keys, ks) =
            ($upload(&[&case.keys[..], &[nine]].concat()[..]), $upload(&[&case.ks[..], &[0]].concat()[..]));
        let k = || match case.ks.len() {
            1 => Deferred::new(&ks).bounds(0..=case.k).lower(),
            2.. => DeferredSequence::new(&ks).bounds(0..=case.k).lower(),
            0 => case.k.lower(),
        };
        let is_largest = case.direction == $crate::request::Direction::Largest;
        let direction = if is_largest { Direction::Largest } else { Direction::Smallest };
        let bits = |keys: Vec<$K>| Vec::from_iter(keys.into_iter().map(<$K>::bits));
        let words = case.mask.as_ref().map(|words| $upload(&words[..]));
        let mask_rows = case.mask_rows.as_ref().map(|rows| $upload(&rows[..]));
        let mask = || {
            let words = words.as_ref()?;
            let mask = if case.each { Mask::rows(words, case.mask_pitch) } else { Mask::shared(words) };
            Some(mask_rows.as_ref().map_or(mask, |rows| mask.row_map(rows)))
        };
        macro_rules! run {
            ($job:expr) => {{
                let job = $job.nan_order(case.nans);
                let job = if let Some(mask) = mask() { job.mask(mask) } else { job };
                $run(if case.by_magnitude { job.by_magnitude() } else { job }, env)
            }};
        }
        if case.form == $crate::eligible::Form::Rows {
            let (count, pitch) = (case.begins.len(), case.row + 1);
            let rows = || {
                Segments::rows(&keys, count, case.row)
                    .pitch(case.row * case.stride)
                    .element_stride(case.stride)
            };
            let (mut out, mut flags) =
                ($upload(&vec![nine; count * pitch][..]), $upload(&vec![9u8; count * pitch][..]));
            let mut own = $upload(
                &Vec::from_iter(case.sparse(|key| key, |key| key).into_iter().map(<$K>::from_bits64))[..],
            );
            run!(sparsify(direction, rows(), k(), &mut out).output_pitch(pitch));
            run!(sparsify_in_place(direction, &mut own, [count, case.row], k()).output_pitch(pitch));
            run!(flag_best(direction, rows(), k(), &mut flags).output_pitch(pitch));
            let expected = case.sparse(|key| key, |_| 0);
            assert_eq!(bits($download(&out)), expected, "{case:?}");
            assert_eq!(bits($download(&own)), expected, "in place: {case:?}");
            assert_eq!(
                Vec::from_iter($download(&flags).into_iter().map(u64::from)),
                case.sparse(|_| 1, |_| 0),
                "{case:?}"
            );
        } else {
            let (offsets, are_global) = ($upload(&case.offsets()[..]), case.seed % 3 == 1);
            let (segments, expected) =
                (Segments::ragged(&keys, &offsets).element_stride(case.stride), case.packed(are_global));
            let segments = if case.seed % 2 == 0 { segments.max_length(case.row) } else { segments };
            let mut best = $upload(&vec![nine; expected.0.len()][..]);
            let [mut indices, mut rows] =
                [&expected.1, &expected.2].map(|all| $upload(&vec![9i64; all.len()][..]));
            let job = select(direction, segments, k()).packed(&mut best, &mut indices, &mut rows);
            run!(if are_global { job.global_indices() } else { job });
            assert_eq!((bits($download(&best)), $download(&indices), $download(&rows)), expected, "{case:?}");
        }
    }};
}
