//! Runs the jobs that write sparse or packed rows, and computes their expected outputs with the
//! [oracle](crate::oracle).

use crate::generators::Case;
use crate::key::TestKey;
use crate::layout::Layout;
use crate::oracle::Selection;
use crate::request::Order;

/// The keys of a segment, and the indices of its items as they are written.
fn keys_and_items<K: TestKey>(case: &Case<K>, layout: &Layout, segment: usize) -> (Vec<K>, Vec<usize>) {
    let keys = layout.keys_of(segment, &case.keys);
    let mut items = Selection::of(&case.request, segment, &keys, layout.segments[segment].k).best;
    if case.request.requirement.ordering() == Order::SortedByIndex {
        items.sort_unstable();
    }
    (keys, items)
}

/// The input and the expected outputs of the sparsity jobs, as bits. Each row is followed by one gap element,
/// which holds 9.
#[derive(Debug, Default)]
pub struct Rows {
    /// The input keys.
    pub dense: Vec<u64>,
    /// The selected keys, with 0 in place of every other key.
    pub sparse: Vec<u64>,
    /// 1 for each selected key, and 0 for every other key.
    pub flags: Vec<u64>,
}

impl Rows {
    /// Computes the rows for `case`.
    #[must_use]
    pub fn of<K: TestKey>(case: &Case<K>) -> Self {
        let layout = case.layout();
        let mut rows = Self::default();
        for segment in 0..layout.segments.len() {
            let (keys, items) = keys_and_items(case, &layout, segment);
            rows.push(keys.iter().map(|key| key.bits()).collect(), &items);
        }
        rows
    }

    fn push(&mut self, dense: Vec<u64>, items: &[usize]) {
        let (mut sparse, mut flags) = (vec![0; dense.len()], vec![0; dense.len()]);
        for &index in items {
            (sparse[index], flags[index]) = (dense[index], 1);
        }
        for (rows, row) in [(&mut self.dense, dense), (&mut self.sparse, sparse), (&mut self.flags, flags)] {
            rows.extend(row);
            rows.push(9);
        }
    }
}

/// Returns the expected outputs of a packed selection: the bits of the keys, the indices, and the offsets.
/// Each list ends with a 9, which the call must not overwrite.
#[must_use]
pub fn packed<K: TestKey>(case: &Case<K>, are_global: bool) -> (Vec<u64>, Vec<i64>, Vec<i64>) {
    let layout = case.layout();
    let (mut bits, mut indices, mut offsets) = (Vec::new(), Vec::new(), vec![0]);
    for segment in 0..layout.segments.len() {
        let (keys, items) = keys_and_items(case, &layout, segment);
        let first = if are_global { layout.segments[segment].start / layout.key_step } else { 0 };
        for index in items {
            bits.push(keys[index].bits());
            indices.push((first + index) as i64);
        }
        offsets.push(bits.len() as i64);
    }
    ([bits, vec![9]].concat(), [indices, vec![9]].concat(), [offsets, vec![9]].concat())
}

/// Runs the jobs for a case from [`Case::of_sparse_jobs`] with keys of type `$K`, and checks their outputs.
/// For rows these are the three jobs of `sparsity`, and for ragged segments it is the packed selection.
///
/// `$run` runs one job. `$upload` and `$download` copy buffers, which are never empty.
#[macro_export]
macro_rules! check_sparse_jobs {
    ($K:ty, $case:expr, $engine:expr, $run:expr, $upload:expr, $download:expr) => {{
        use cluster_topk::args::{Argument, Deferred, DeferredSequence};
        use cluster_topk::sparsity::{flag_best, sparsify, sparsify_in_place};
        use cluster_topk::{Direction, Env, Mask, Segments, select};
        use $crate::request::{Form, Number};
        use $crate::sparse::{Rows, packed};

        let case = $case;
        let request = &case.request;
        let env = &Env::new($engine).require_contract(request.requirement.contract()).expect("it is legal");
        let nine = <$K>::from_bits64(9);
        let bits = |keys: Vec<$K>| Vec::from_iter(keys.into_iter().map(<$K>::bits));
        let narrow = |numbers: &[i128]| Vec::from_iter(numbers.iter().map(|&number| number as u32));

        let keys = $upload(&[&case.keys[..], &[nine]].concat()[..]);
        let ks = $upload(&[narrow(&request.k.stored().1), vec![0]].concat()[..]);
        let max_k = request.k.upper();
        let k = || match request.k {
            Number::Deferred(..) => Deferred::new(&ks).bounds(0..=max_k).lower(),
            Number::Sequence(..) => DeferredSequence::new(&ks).bounds(0..=max_k).lower(),
            _ => max_k.lower(),
        };
        let direction = match request.direction {
            $crate::request::Direction::Largest => Direction::Largest,
            $crate::request::Direction::Smallest => Direction::Smallest,
        };
        let described = request.options.mask.as_ref();
        let words = described.map(|mask| $upload(&mask.words[..]));
        let mask_rows = described.and_then(|mask| mask.row_map.as_ref()).map(|rows| $upload(&rows[..]));
        let mask = || {
            let mask = match described?.pitch {
                Some(pitch) => Mask::rows(words.as_ref()?, pitch),
                None => Mask::shared(words.as_ref()?),
            };
            Some(mask_rows.as_ref().map_or(mask, |rows| mask.row_map(rows)))
        };
        macro_rules! run {
            ($job:expr) => {{
                let job = $job.nan_order(request.options.nans);
                let job = if let Some(mask) = mask() { job.mask(mask) } else { job };
                $run(if request.options.by_magnitude { job.by_magnitude() } else { job }, env)
            }};
        }

        match &request.form {
            Form::Rows { count, size, .. } => {
                let (count, row) = (*count, size.upper());
                let pitch = row + 1;
                let rows = || {
                    Segments::rows(&keys, count, row)
                        .pitch(row * request.stride)
                        .element_stride(request.stride)
                };
                let expected = Rows::of(case);
                let mut out = $upload(&vec![nine; count * pitch][..]);
                let mut in_place =
                    $upload(&Vec::from_iter(expected.dense.into_iter().map(<$K>::from_bits64))[..]);
                let mut flags = $upload(&vec![9u8; count * pitch][..]);
                run!(sparsify(direction, rows(), k(), &mut out).output_pitch(pitch));
                run!(sparsify_in_place(direction, &mut in_place, [count, row], k()).output_pitch(pitch));
                run!(flag_best(direction, rows(), k(), &mut flags).output_pitch(pitch));

                assert_eq!(bits($download(&out)), expected.sparse, "{case:?}");
                assert_eq!(bits($download(&in_place)), expected.sparse, "in place: {case:?}");
                let flags = Vec::from_iter($download(&flags).into_iter().map(u64::from));
                assert_eq!(flags, expected.flags, "{case:?}");
            }
            Form::Ragged { offsets, max_length, .. } => {
                let offsets = $upload(&narrow(offsets)[..]);
                let segments = Segments::ragged(&keys, &offsets).element_stride(request.stride);
                let segments = max_length.map_or(segments, |max| segments.max_length(max));
                let are_global = request.seed % 3 == 1;
                let expected = packed(case, are_global);
                let mut best = $upload(&vec![nine; expected.0.len()][..]);
                let mut indices = $upload(&vec![9i64; expected.1.len()][..]);
                let mut rows = $upload(&vec![9i64; expected.2.len()][..]);
                let job = select(direction, segments, k()).packed(&mut best, &mut indices, &mut rows);
                run!(if are_global { job.global_indices() } else { job });
                assert_eq!(
                    (bits($download(&best)), $download(&indices), $download(&rows)),
                    expected,
                    "{case:?}"
                );
            }
            other => panic!("no job takes {other:?}"),
        }
    }};
}
