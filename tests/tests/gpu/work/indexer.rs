//! A sparse-attention indexer's call, whose work is counted and whose result is checked.

use super::counts::{Work, counted, counting, stream};
use cluster_topk::cudarc::driver::DeviceRepr;
use cluster_topk::prelude::*;
use cluster_topk::requirement::{Contract, OutputOrdering};
use cluster_topk::{Gpu, Key, NanOrder, PageTable};
use cluster_topk_abi::plan::Variant;
use cluster_topk_tests::check::assert_are_best;
use cluster_topk_tests::generators::{exact_normal, rng};

const PAGE: usize = 64;

/// A call for the indices of the `k` largest keys, with a page table that maps each index to itself.
#[derive(Clone, Copy)]
pub(crate) struct Indexer<'a> {
    pub(crate) lengths: &'a [usize],
    pub(crate) pitch: usize,
    pub(crate) k: usize,
    pub(crate) nans: NanOrder,
    pub(crate) ordering: OutputOrdering,
    /// The variant to force, or `None` to let the planner choose.
    pub(crate) forced: Option<Variant>,
    /// The offset of each row's first key. If it is set, the call passes starts, ends and a row map.
    pub(crate) start: Option<usize>,
}

impl<'a> Indexer<'a> {
    pub(crate) const fn of(lengths: &'a [usize], pitch: usize, k: usize) -> Self {
        Self {
            lengths,
            pitch,
            k,
            nans: NanOrder::Largest,
            ordering: OutputOrdering::Unsorted,
            forced: None,
            start: None,
        }
    }

    /// Runs and checks the call, and returns its work. `key_of` maps an index in the row and a standard
    /// normal number to a key.
    pub(crate) fn work<T: Key + DeviceRepr + Into<f32>>(self, key_of: impl Fn(usize, f32) -> T) -> Work {
        let Self { lengths, pitch, k, nans, ordering, forced, start } = self;
        let first = start.unwrap_or(0);
        let stream = &stream();
        let rng = &mut rng(3);
        let rows = lengths.len();
        let mut scores = vec![key_of(0, 0.0); rows * pitch];
        for (row, &len) in scores.chunks_mut(pitch).zip(lengths) {
            (0..len).for_each(|index| row[first + index] = key_of(index, exact_normal(rng)));
        }
        let pages = pitch / PAGE;
        let keys = stream.clone_htod(&scores).unwrap();
        let sizes =
            stream.clone_htod(&Vec::from_iter(lengths.iter().map(|&len| (first + len) as i32))).unwrap();
        let starts = stream.clone_htod(&vec![first as i32; rows]).unwrap();
        let row_map = stream.clone_htod(&Vec::from_iter((0..rows as i32).rev())).unwrap();
        let table =
            stream.clone_htod(&Vec::from_iter((0..rows * pages).map(|at| (at % pages) as u32))).unwrap();
        let mut out = stream.alloc_zeros::<u32>(rows * k).unwrap();

        let gpu = forced.into_iter().fold(counting(stream), Gpu::with_variant);
        let env = Env::gpu(gpu).require_contract(Contract { ordering, ..Contract::WEAKEST }).unwrap();
        let segments =
            Segments::rows(&keys, rows, DeferredSequence::new(&sizes).bounds(0..=pitch)).pitch(pitch);
        let table = PageTable::rows(&table, pages);
        let (segments, table) = match start {
            Some(_) => (segments.starts(&starts).ends(&sizes), table.row_map(&row_map)),
            None => (segments, table),
        };
        let request = max_indices(segments, k, &mut out).paged(table, PAGE);
        let request = request.fill_with(u32::MAX).nan_order(nans);
        let mut workspace = stream.alloc_zeros::<u8>(request.workspace_bytes(&env).unwrap().max(16)).unwrap();
        let work = counted(stream, &keys, || request.workspace(&mut workspace).run(&env).unwrap());

        let out = stream.clone_dtoh(&out).unwrap();
        for ((row, &len), indices) in scores.chunks(pitch).zip(lengths).zip(out.chunks(k)) {
            let indices = &indices[..k.min(len)];
            assert_are_best(&Vec::from_iter(row[first..][..len].iter().map(|&key| key.into())), indices);
            assert!(ordering != OutputOrdering::SortedByIndex || indices.is_sorted(), "{indices:?}");
        }
        work
    }
}
