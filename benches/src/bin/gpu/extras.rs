//! Creates the extra inputs and outputs that a call's options need, and adds those options to a request.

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
/// The padding index for `fill_with`.
pub(crate) const NO_INDEX: i8 = -1;

/// An array of integers in device memory, as both 32-bit and 64-bit values.
pub(crate) struct BothWidths {
    pub(crate) narrow: CudaSlice<i32>,
    pub(crate) wide: CudaSlice<i64>,
}

impl BothWidths {
    /// Uploads `numbers`. The 64-bit array is complete only if one of `options` includes `extra`.
    pub(crate) fn new(
        stream: &Arc<CudaStream>,
        numbers: impl Iterator<Item = i32>,
        (options, extra): (&[Options], Extra),
    ) -> Result<Self, DriverError> {
        let narrow = Vec::from_iter(numbers);
        let count = if options.iter().any(|options| options.has(extra)) { narrow.len() } else { 1 };
        let wide = Vec::from_iter(narrow.iter().take(count).map(|&number| i64::from(number)));
        Ok(Self { narrow: stream.clone_htod(&narrow)?, wide: stream.clone_htod(&wide)? })
    }
}

/// Rebinds `$numbers`, a [`BothWidths`], to the array that the options ask for, and evaluates `$body`.
macro_rules! in_width {
    ($options:expr, |$numbers:ident| $body:expr) => {
        if $options.has(Extra::WideLengths) {
            let $numbers = &$numbers.wide;
            $body
        } else {
            let $numbers = &$numbers.narrow;
            $body
        }
    };
}
pub(crate) use in_width;

/// The device buffers that the options read and write. All copies of the keys share them.
pub(crate) struct Extras<K> {
    pub(crate) mask: CudaSlice<u32>,
    pub(crate) offsets: BothWidths,
    pub(crate) pages: BothWidths,
    pub(crate) row_map: BothWidths,
    pub(crate) starts: BothWidths,
    pub(crate) kth: CudaSlice<K>,
    pub(crate) better: CudaSlice<u32>,
}

impl<K: DeviceRepr + ValidAsZeroBits> Extras<K> {
    /// Allocates the buffers. The mask and the page table have their full size only if one of `options` uses
    /// them.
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
        let wide = (options, Extra::WideLengths);
        Ok(Self {
            mask: stream.clone_htod(&mask(Shape { segments: rows(Extra::Mask), ..shape }))?,
            offsets: BothWidths::new(stream, (0..shape.segments).map(offset), wide)?,
            pages: BothWidths::new(stream, entries, wide)?,
            row_map: BothWidths::new(stream, (0..shape.segments as i32).rev(), wide)?,
            starts: BothWidths::new(
                stream,
                starts(shape, lengths).into_iter().map(|start| start as i32),
                wide,
            )?,
            kth: stream.alloc_zeros(shape.segments)?,
            better: stream.alloc_zeros(shape.segments)?,
        })
    }
}

/// Returns the number of 32-bit words per row of the mask.
pub(crate) const fn mask_pitch(shape: Shape) -> usize {
    shape.length.div_ceil(32)
}

/// Returns a pseudo-random packed bitmask for all segments.
pub(crate) fn mask(shape: Shape) -> Vec<u32> {
    (1..=shape.segments * mask_pitch(shape)).map(|i| hash(i as u64) as u32).collect()
}

/// Returns the arguments for `always_first` and `always_last`.
pub(crate) fn always(options: Options, k: usize) -> [usize; 2] {
    [Extra::First, Extra::Last].map(|extra| if options.has(extra) { k.div_ceil(4).min(4) } else { 0 })
}

/// Returns the offset of each segment in its row, for calls with the option `starts`.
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

/// Maps an index that a call has written back to a position in its segment, by undoing the page table and the
/// offset. A wrong index gives an arbitrary result.
pub(crate) fn position(options: Options, shape: Shape, segment: usize, mut index: i64) -> i64 {
    let size = PAGE_SIZE as i64;
    if options.has(Extra::Pages) {
        let row = if options.has(Extra::RowMap) { shape.segments - 1 - segment } else { segment };
        index = page_entry(shape, row, index.div_euclid(size)) * size + index.rem_euclid(size);
    }
    index - if options.has(Extra::Offsets) { i64::from(offset(segment)) } else { 0 }
}

/// Adds to `request` those options that work with any outputs and on either engine.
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
    if options.has(Extra::BySign) {
        request = request.nan_order(NanOrder::BySignAndPayload);
    }
    if options.has(Extra::Nan) {
        request = request.nan_order(NanOrder::Last);
    }
    if options.has(Extra::NoFill) && !options.has(Extra::Fill) {
        request = request.without_fill();
    }
    if options.has(Extra::Skip) {
        request = request.skip_negative_infinity();
    }
    if options.has(Extra::Magnitude) {
        request = request.by_magnitude();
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

/// Adds to `request` the options that map indices: offsets, the page table and its row map.
pub(crate) fn with_index_map<'i, 'o, K: Key, S, O: WithIndices>(
    mut request: Request<'i, 'o, K, DeviceMemory, S, O>,
    (options, shape): (Options, Shape),
    offsets: &'i BothWidths,
    entries: &'i BothWidths,
    row_map: &'i BothWidths,
) -> Request<'i, 'o, K, DeviceMemory, S, O> {
    if options.has(Extra::Offsets) {
        request = in_width!(options, |offsets| request.index_offsets(DeferredSequence::new(offsets)));
    }
    if options.has(Extra::Pages) {
        let mut table = in_width!(options, |entries| PageTable::rows(entries, pages(shape)));
        if options.has(Extra::RowMap) {
            table = in_width!(options, |row_map| table.row_map(row_map));
        }
        request = request.paged(table, PAGE_SIZE);
    }
    request
}
