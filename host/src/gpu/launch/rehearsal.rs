//! A call whose outputs are buffers of the tuner, so that a wrong launch spoils nothing and a lazy one is
//! noticed.

use crate::error::Error;
use crate::gpu::driver::{self, failed};
use crate::gpu::lower::{DeviceCall, DeviceShape, PayloadRegions, Region};
use cluster_topk_abi::params::ValueKind;
use cudarc::driver::{CudaSlice, CudaStream, DevicePtr};
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

/// What the outputs hold before a launch.
const UNWRITTEN: u32 = 0xa5a5_a5a5;

pub(super) struct Rehearsal {
    pub(super) numbers: DeviceCall,
    outputs: Vec<Output>,
}

struct Output {
    bytes: CudaSlice<u8>,
    address: u64,
    /// If it has an element for each item: the bytes of one, and the pitch.
    items: Option<(usize, usize)>,
}

/// What a launch has written, in a form that does not depend on what the contract leaves open.
#[derive(PartialEq, Eq)]
pub(super) struct Written {
    /// For unsorted output: of each segment the sum of its items' hashes. The items are then zero in
    /// `bytes`.
    sums: Vec<u64>,
    bytes: Vec<Vec<u8>>,
    /// The elements of items that are as they were.
    pub(super) unwritten: usize,
}

/// Device memory, and its address. It is used on `stream` alone.
pub(super) fn allocated(stream: &Arc<CudaStream>, bytes: usize) -> Result<(CudaSlice<u8>, u64), Error> {
    let buffer = stream.alloc_zeros::<u8>(bytes.max(1).next_multiple_of(4)).map_err(failed("cuMemAlloc"))?;
    let address = buffer.device_ptr(stream).0;
    Ok((buffer, address))
}

impl Rehearsal {
    pub(super) fn of(
        mut numbers: DeviceCall,
        shape: &DeviceShape,
        stream: &Arc<CudaStream>,
    ) -> Result<Self, Error> {
        let (key, pitch) = (numbers.key_type.width().bytes() as usize, shape.output_pitch as usize);
        let DeviceCall { keys_out, payload, kth, indexer, keys_pitch, .. } = &mut numbers;
        // The region of values counts bytes.
        let (values, unit, width) = match payload {
            PayloadRegions::None => (None, 0, 0),
            PayloadRegions::Index { kind: ValueKind::IndexI64, output } => (Some(output), 8, 8),
            PayloadRegions::Index { output, .. } => (Some(output), 4, 4),
            PayloadRegions::Values { width, output, .. } => (Some(output), 1, *width),
        };
        let all: [(Option<&mut Region>, _, _); 7] = [
            (keys_out.as_mut(), key, Some((key, keys_pitch.unwrap_or(pitch)))),
            (values, unit, Some((width, pitch))),
            (indexer.raw_indices.as_mut(), unit, Some((width, pitch))),
            (indexer.item_counts.as_mut(), 4, None),
            (kth.keys.as_mut(), key, None),
            (kth.better.as_mut(), 4, None),
            (kth.ties.as_mut(), 4, None),
        ];
        let mut outputs = Vec::new();
        for (region, unit, items) in all {
            let Some(region) = region else { continue };
            let (bytes, address) = allocated(stream, region.len * unit)?;
            region.address = address;
            outputs.push(Output { bytes, address, items });
        }
        Ok(Self { numbers, outputs })
    }

    /// What `launch` writes.
    #[allow(unsafe_code, reason = "a fill takes an address")]
    pub(super) fn written(
        &self,
        shape: &DeviceShape,
        stream: &Arc<CudaStream>,
        launch: impl FnOnce() -> Result<(), Error>,
    ) -> Result<Written, Error> {
        for Output { bytes, address, .. } in &self.outputs {
            // SAFETY: that is the whole buffer, which only this stream uses.
            unsafe { driver::set_words(stream.cu_stream(), *address, bytes.len() as u64, UNWRITTEN) }?;
        }
        launch()?;
        let copied = self
            .outputs
            .iter()
            .map(|output| stream.clone_dtoh(&output.bytes).map_err(failed("cuMemcpyDtoH")));
        let mut bytes = copied.collect::<Result<Vec<_>, _>>()?;
        driver::wait_for(stream)?;
        let of_items = self
            .outputs
            .iter()
            .zip(&bytes)
            .filter_map(|(output, bytes)| Some(bytes.chunks(output.items?.0.max(1))));
        let unwritten =
            of_items.flatten().filter(|element| element.iter().all(|&byte| byte == UNWRITTEN as u8)).count();
        let is_ordered = self.numbers.contract.is_sorted() || self.numbers.contract.is_by_index();
        let (segments, inner) =
            (if is_ordered { 0 } else { shape.num_segments as usize }, shape.axis.inner.max(1) as usize);
        let sum = |segment: usize| {
            let hash = |item: usize| {
                let mut hasher = DefaultHasher::new();
                for (output, bytes) in self.outputs.iter().zip(&mut bytes) {
                    let Some((width, pitch)) = output.items else { continue };
                    let element = (segment / inner * pitch + item) * inner + segment % inner;
                    // The last row may end with its last item.
                    let slot = bytes.get_mut(element * width..(element + 1) * width).unwrap_or_default();
                    hasher.write(slot);
                    slot.fill(0);
                }
                hasher.finish()
            };
            (0..shape.max_k.min(shape.max_size) as usize).map(hash).fold(0, u64::wrapping_add)
        };
        let sums = (0..segments).map(sum).collect();
        Ok(Written { sums, bytes, unwritten })
    }
}
