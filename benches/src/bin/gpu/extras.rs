//! What the options of a call read and write.

use cluster_topk::args::DeferredSequence;
use cluster_topk::cudarc::driver::{CudaSlice, CudaStream, DeviceRepr, DriverError, ValidAsZeroBits};
use cluster_topk::gpu::DeviceMemory;
use cluster_topk::memory::{Input, Memory, Output};
use cluster_topk::request::WithIndices;
use cluster_topk::{Key, Mask, NanOrder, PageTable, Request};
use cluster_topk_benches::lengths::{Lengths, hash};
use cluster_topk_benches::options::{Extra, Options};
use cluster_topk_benches::shape::Shape;
use std::sync::Arc;

const PAGE_SIZE: usize = 64;
/// What `fill_with` writes as an index.
pub(crate) const NO_INDEX: i32 = -1;

/// The tables and the outputs of the options. All inputs in rotation share them.
pub(crate) struct Extras<K> {
    pub(crate) mask: CudaSlice<u32>,
    pub(crate) offsets: CudaSlice<i32>,
    pub(crate) pages: CudaSlice<i32>,
    pub(crate) row_map: CudaSlice<i32>,
    pub(crate) starts: CudaSlice<u32>,
    pub(crate) kth: CudaSlice<K>,
    pub(crate) better: CudaSlice<u32>,
}

impl<K: DeviceRepr + ValidAsZeroBits> Extras<K> {
    /// Makes the large tables only if they are among `options`.
    pub(crate) fn new(
        stream: &Arc<CudaStream>,
        shape: Shape,
        lengths: Lengths,
        options: &[Options],
    ) -> Result<Self, DriverError> {
        let rows = |extra| if options.iter().any(|options| options.has(extra)) { shape.segments } else { 1 };
        let entries = (0..rows(Extra::Pages)).flat_map(|segment| {
            (0..pages(shape)).map(move |page| page_entry(shape, segment, page as i64) as i32)
        });
        Ok(Self {
            mask: stream.clone_htod(&mask(Shape { segments: rows(Extra::Mask), ..shape }))?,
            offsets: stream.clone_htod(&(0..shape.segments).map(offset).collect::<Vec<_>>())?,
            pages: stream.clone_htod(&entries.collect::<Vec<_>>())?,
            row_map: stream.clone_htod(&Vec::from_iter((0..shape.segments as i32).rev()))?,
            starts: stream.clone_htod(&starts(shape, lengths))?,
            kth: stream.alloc_zeros(shape.segments)?,
            better: stream.alloc_zeros(shape.segments)?,
        })
    }
}

/// The words of a row of the mask.
pub(crate) const fn mask_pitch(shape: Shape) -> usize {
    shape.length.div_ceil(32)
}

pub(crate) fn mask(shape: Shape) -> Vec<u32> {
    (1..=shape.segments * mask_pitch(shape)).map(|i| hash(i as u64) as u32).collect()
}

/// The numbers of first and of last keys that are always selected.
pub(crate) fn always(options: Options, k: usize) -> [usize; 2] {
    [Extra::First, Extra::Last].map(|extra| if options.has(extra) { k.div_ceil(4).min(4) } else { 0 })
}

/// Where each segment begins in its row, if it has a start.
pub(crate) fn starts(shape: Shape, lengths: Lengths) -> Vec<u32> {
    (0..shape.segments).map(|segment| lengths.start(shape, segment) as u32).collect()
}

/// Less than a page.
fn offset(segment: usize) -> i32 {
    (1 + segment % (PAGE_SIZE - 1)) as i32
}

/// The entries of a row of the page table. The last one is for indices with an offset.
const fn pages(shape: Shape) -> usize {
    shape.length.div_ceil(PAGE_SIZE) + 1
}

/// Each segment has its own pages, in reverse order, so this function is its own inverse.
const fn page_entry(shape: Shape, segment: usize, page: i64) -> i64 {
    ((segment + 1) * pages(shape)) as i64 - 1 - page
}

/// The position in its segment of an index that a call has written. Of a wrong index it may be anything.
pub(crate) fn position(options: Options, shape: Shape, segment: usize, index: i32) -> i64 {
    let (mut index, size) = (i64::from(index), PAGE_SIZE as i64);
    if options.has(Extra::Pages) {
        let row = if options.has(Extra::RowMap) { shape.segments - 1 - segment } else { segment };
        index = page_entry(shape, row, index.div_euclid(size)) * size + index.rem_euclid(size);
    }
    index - if options.has(Extra::Offsets) { i64::from(offset(segment)) } else { 0 }
}

/// A request with those of the options that suit any outputs, on either engine.
pub(crate) fn with_options<'i, 'o, K: Key, M: Memory, S, O>(
    mut request: Request<'i, 'o, K, M, S, O>,
    (options, shape): (Options, Shape),
    mask: impl Input<'i, Elem = u32, Memory = M>,
    kth: impl Output<'o, Elem = K, Memory = M>,
    better: impl Output<'o, Elem = u32, Memory = M>,
) -> Request<'i, 'o, K, M, S, O> {
    if options.has(Extra::Mask) {
        request = request.mask(Mask::rows(mask, mask_pitch(shape)));
    }
    if options.has(Extra::Nan) {
        request = request.nan_order(NanOrder::Last);
    }
    if options.has(Extra::Kth) {
        request = request.kth_keys(kth);
    }
    if options.has(Extra::Better) {
        request = request.better_counts(better);
    }
    let [first, last] = always(options, shape.k);
    request.always_first(first).always_last(last)
}

/// A request with those of the options that change indices.
pub(crate) fn with_index_map<'i, 'o, K: Key, S, O: WithIndices>(
    mut request: Request<'i, 'o, K, DeviceMemory, S, O>,
    (options, shape): (Options, Shape),
    offsets: &'i CudaSlice<i32>,
    entries: &'i CudaSlice<i32>,
    row_map: &'i CudaSlice<i32>,
) -> Request<'i, 'o, K, DeviceMemory, S, O> {
    if options.has(Extra::Offsets) {
        request = request.index_offsets(DeferredSequence::new(offsets));
    }
    if options.has(Extra::Pages) {
        let table = PageTable::rows(entries, pages(shape));
        request =
            request.paged(if options.has(Extra::RowMap) { table.row_map(row_map) } else { table }, PAGE_SIZE);
    }
    request
}
