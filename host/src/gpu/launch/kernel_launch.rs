//! A small kernel that runs beside selections or instead of one: its buffers, a workspace that it shares with
//! them, and its launch.
#![allow(unsafe_code, reason = "a launch is unsafe, and parts of a workspace are addresses")]

use super::map_indices::{PerItemLaunch, per_item_launch};
use crate::args::{ArgSource, IntView, LoweredArg};
use crate::call::{Call, EnvSpec};
use crate::error::{BufferName, Error};
use crate::gpu::driver::Function;
use crate::gpu::driver::stream_order::{LaunchMode, StreamOrder};
use crate::gpu::{DeviceMemory, DeviceView, DeviceViewMut, Gpu};
use crate::key::Key;
use crate::plan::{Backend, GpuPlan, KernelPath};
use crate::table::Mask;
use crate::validate::{check_buffer_len, check_no_overlap};
use arrayvec::ArrayVec;
use cluster_topk_abi::params::{Eligibility, ScalarSource, ScalarType, TableRows};
use cluster_topk_abi::plan::{KernelName, LaunchShape};
use cluster_topk_abi::policy::SortWorkspace;
use core::marker::PhantomData;

/// A launch in the making. Until it is dropped, all work on the engine's stream is ordered with the owners of
/// the buffers that it was given.
pub(crate) struct KernelLaunch<'s> {
    gpu: &'s Gpu,
    function: Function,
    streams: StreamOrder<'s>,
    /// Names, addresses and bytes. A draw has the most: `k`, five parameters, logits, starts, mask and row
    /// map; four outputs and the workspace.
    inputs: ArrayVec<(BufferName, u64, u64), 10>,
    outputs: ArrayVec<(BufferName, u64, u64), 5>,
}

impl Gpu {
    /// Loads a kernel, so that its launches can be captured.
    pub(crate) fn prepare_kernel(&self, kernel: KernelName) -> Result<(), Error> {
        self.load_function(kernel).map(drop)
    }

    /// The multiprocessors that launches are planned for. The Python package takes a share of them.
    #[doc(hidden)]
    #[must_use]
    pub const fn sm_count(&self) -> u32 {
        self.planner.limits.sm_count
    }

    /// The plan of a job that is this one launch.
    pub(crate) fn describe_single_launch(
        &self,
        kernel: KernelName,
        shape: LaunchShape,
        [worker, why]: [&'static str; 2],
        keys_per_worker: u64,
    ) -> GpuPlan {
        GpuPlan {
            compute_capability: self.planner.capability,
            backend: Backend::Baseline,
            why,
            worker,
            kernel: kernel.entry,
            keys_per_worker,
            blocks: shape.blocks,
            threads_per_block: shape.threads,
            cluster_width: 1,
            shared_bytes_per_block: shape.shared_bytes,
            cluster: None,
            grid: None,
            order: None,
            further_kernels: Vec::new(),
            workspace_bytes: 0,
            wanted_workspace: None,
            copies_keys: false,
            wants_copy: false,
            estimates: None,
            max_cooperative_blocks: self.planner.limits.max_grid_kernel_blocks,
            widest_cluster: shape.cluster_width,
            code: self.kernel_cache.kernel_code(kernel.module),
            path: KernelPath::OfJob,
        }
    }

    /// Begins a launch of `kernel`.
    pub(crate) fn begin_launch(
        &self,
        kernel: KernelName,
        lifetimes: LaunchMode,
    ) -> Result<KernelLaunch<'_>, Error> {
        self.check_capture_state(lifetimes)?;
        let function = self.load_function(kernel)?;
        self.make_current()?;
        let streams = StreamOrder::new(&self.stream, lifetimes);
        Ok(KernelLaunch { gpu: self, function, streams, inputs: ArrayVec::new(), outputs: ArrayVec::new() })
    }
}

fn check_aligned(buffer: BufferName, address: u64, required: usize) -> Result<u64, Error> {
    let is_aligned = address.is_multiple_of(required as u64);
    if is_aligned { Ok(address) } else { Err(Error::Unaligned { buffer, address, required }) }
}

impl<'s> KernelLaunch<'s> {
    /// Has `launch` enqueue another kernel from now on.
    pub(crate) fn set_kernel(&mut self, kernel: KernelName) -> Result<(), Error> {
        self.function = self.gpu.load_function(kernel)?;
        Ok(())
    }

    /// The address of an input, of which `count` elements of `width` bytes are read.
    pub(crate) fn bind_input_with_width<T>(
        &mut self,
        name: BufferName,
        view: &'s DeviceView<'_, T>,
        [count, width]: [usize; 2],
    ) -> Result<u64, Error> {
        let address = check_aligned(name, view.source.acquire(&mut self.streams, name)?, width)?;
        self.inputs.push((name, address, (count * width) as u64));
        Ok(address)
    }

    /// The address of an input, of which `count` elements are read.
    pub(crate) fn bind_input<T>(
        &mut self,
        name: BufferName,
        view: &'s DeviceView<'_, T>,
        count: usize,
    ) -> Result<u64, Error> {
        self.bind_input_with_width(name, view, [count, size_of::<T>()])
    }

    /// The first `count` elements of an output, which has as many.
    pub(crate) fn bind_output<T>(
        &mut self,
        name: BufferName,
        view: &'s mut DeviceViewMut<'_, T>,
        len: usize,
    ) -> Result<RawBuffer<T>, Error> {
        let address = check_aligned(name, view.source.acquire(&mut self.streams, name)?, size_of::<T>())?;
        self.outputs.push((name, address, (len * size_of::<T>()) as u64));
        Ok(RawBuffer { address, len, marker: PhantomData })
    }

    /// The address and the type of integers, of which `count` are read.
    pub(crate) fn bind_integers(
        &mut self,
        name: BufferName,
        view: &'s IntView<'_, DeviceMemory>,
        count: usize,
    ) -> Result<(u64, ScalarType), Error> {
        Ok(match view {
            IntView::I8(view) => (self.bind_input(name, view, count)?, ScalarType::I8),
            IntView::I16(view) => (self.bind_input(name, view, count)?, ScalarType::I16),
            IntView::I32(view) => (self.bind_input(name, view, count)?, ScalarType::I32),
            IntView::I64(view) => (self.bind_input(name, view, count)?, ScalarType::I64),
            IntView::Isize(view) => (self.bind_input(name, view, count)?, ScalarType::I64),
            IntView::U8(view) => (self.bind_input(name, view, count)?, ScalarType::U8),
            IntView::U16(view) => (self.bind_input(name, view, count)?, ScalarType::U16),
            IntView::U32(view) => (self.bind_input(name, view, count)?, ScalarType::U32),
            IntView::U64(view) => (self.bind_input(name, view, count)?, ScalarType::U64),
            IntView::Usize(view) => (self.bind_input(name, view, count)?, ScalarType::U64),
        })
    }

    /// A number for each of `count` rows. An immediate fits an `i64`.
    pub(crate) fn bind_scalar(
        &mut self,
        name: BufferName,
        number: &'s LoweredArg<'_, DeviceMemory>,
        count: usize,
    ) -> Result<ScalarSource, Error> {
        Ok(match &number.source {
            ArgSource::Immediate(value) => ScalarSource::immediate(*value as i64),
            ArgSource::Deferred(view) => {
                check_buffer_len(name, count.min(1) as u128, view.len())?;
                let (address, scalar) = self.bind_integers(name, view, count.min(1))?;
                ScalarSource::deferred(address, scalar, i64::MAX)
            }
            ArgSource::Sequence(view) => self.bind_sequence(name, view, count)?,
        })
    }

    /// The numbers of `count` rows.
    pub(crate) fn bind_sequence(
        &mut self,
        name: BufferName,
        view: &'s IntView<'_, DeviceMemory>,
        count: usize,
    ) -> Result<ScalarSource, Error> {
        check_buffer_len(name, count as u128, view.len())?;
        let (address, scalar) = self.bind_integers(name, view, count)?;
        Ok(ScalarSource::deferred_sequence(address, count as u64, scalar, i64::MAX))
    }

    /// A mask whose sizes have been checked for so many `segments`, of up to `length` keys.
    pub(crate) fn bind_mask(
        &mut self,
        mask: &'s Option<Mask<'_, DeviceMemory>>,
        [segments, length]: [usize; 2],
    ) -> Result<Eligibility, Error> {
        let Some(Mask { words, rows, row_map, .. }) = mask else { return Ok(Eligibility::ALL) };
        let map = match row_map {
            Some(map) => self.bind_sequence(BufferName::MaskRowMap, map, segments)?,
            None => ScalarSource::immediate(0),
        };
        let pitch = rows.pitch();
        let count = rows.row_count(words.len(), segments);
        // A row map may name a row where there is none.
        let width = if count == 0 { 0 } else { rows.width(words.len()).min(length.div_ceil(32)) };
        let reached = count.saturating_sub(1) * pitch + width;
        let (address, _) = self.bind_integers(BufferName::Mask, words, reached)?;
        Ok(Eligibility {
            // An empty mask may lie at 0, which stands for none. It is not read.
            mask: address.max(4),
            rows: TableRows { row_map: map, pitch: pitch as u64, count: count as u64 },
            words_per_row: width as u32,
            ..Eligibility::ALL
        })
    }

    /// The workspace, to be divided. [`begin`](Self::begin) checks that it has room for the parts.
    pub(crate) fn bind_workspace(
        &mut self,
        workspace: &'s mut Option<DeviceViewMut<'_, u8>>,
    ) -> Result<WorkspaceAllocator, Error> {
        let Some(workspace) = workspace else { return Ok(WorkspaceAllocator::NONE) };
        let address = workspace.source.acquire(&mut self.streams, BufferName::Workspace)?;
        Ok(WorkspaceAllocator { address, capacity: Some(workspace.len), used_bytes: 0 })
    }

    /// Checks the workspace, and the buffers against each other. Called when all are known, before anything
    /// is enqueued.
    pub(crate) fn finish_binding(&mut self, scratch: &WorkspaceAllocator) -> Result<(), Error> {
        if scratch.used_bytes > 0 {
            let name = BufferName::Workspace;
            let required = scratch.used_bytes as u64;
            let given = scratch.capacity.ok_or(Error::WorkspaceMissing { required })?;
            check_buffer_len(name, required.into(), given)?;
            let address = check_aligned(name, scratch.address, SortWorkspace::ALIGN as usize)?;
            self.outputs.push((name, address, required));
        }
        check_no_overlap(&self.outputs, &self.inputs)?;
        self.streams.wait_for_owners()
    }

    /// Enqueues the kernel, with `[threads, shared_bytes]` for each of `blocks` blocks.
    ///
    /// # Safety
    ///
    /// [`begin`](Self::begin) has succeeded. Parameters and shape are those that the kernel documents, and
    /// their addresses come from this launch. Where it is captured: the promise of
    /// [`Request::capture`](crate::Request::capture).
    pub(crate) unsafe fn launch<P: Copy>(
        &self,
        blocks: u32,
        [threads, shared_bytes]: [u32; 2],
        params: &P,
    ) -> Result<(), Error> {
        // SAFETY: the caller's promise.
        unsafe { self.launch_with_shape(LaunchShape::new(blocks, threads, shared_bytes), params) }
    }

    /// [`launch`](Self::launch) in any shape.
    ///
    /// # Safety
    ///
    /// As for `launch`.
    pub(crate) unsafe fn launch_with_shape<P: Copy>(
        &self,
        shape: LaunchShape,
        params: &P,
    ) -> Result<(), Error> {
        // SAFETY: the caller's promise. The buffers are aligned and apart from each other, and `streams`
        // keeps their order and lifetimes.
        unsafe { self.function.launch(self.gpu.stream.cu_stream(), shape, params) }
    }

    /// [`launch`](Self::launch) with a thread for each of up to `items` items of every row. `params` gets the
    /// binary logarithm of a row's threads.
    ///
    /// # Safety
    ///
    /// As for `launch`.
    pub(crate) unsafe fn launch_per_item<P: Copy>(
        &self,
        [rows, items]: [usize; 2],
        params: impl Fn(u32) -> P,
    ) -> Result<(), Error> {
        let PerItemLaunch { shape, threads_log2 } = per_item_launch(rows as u64, items as u64);
        // SAFETY: the caller's promise.
        unsafe { self.launch(shape.blocks, [shape.threads, 0], &params(threads_log2)) }
    }
}

/// Hands out the parts of a workspace, one behind the other.
#[derive(Clone, Copy)]
pub(crate) struct WorkspaceAllocator {
    address: u64,
    capacity: Option<usize>,
    /// The bytes of the parts so far. Where they exceed `usize`, they exceed every buffer.
    pub(crate) used_bytes: usize,
}

impl WorkspaceAllocator {
    /// No workspace: for calls that are only measured or prepared.
    pub(crate) const NONE: Self = Self::for_planning(None);

    /// For a call that is only planned, with the bytes of its workspace if it has one.
    pub(crate) const fn for_planning(capacity: Option<usize>) -> Self {
        Self { address: 0, capacity, used_bytes: 0 }
    }

    /// Whether a workspace was given, and the parts so far exceed it.
    pub(crate) fn is_too_small(&self) -> bool {
        self.capacity.is_some_and(|given| given < self.used_bytes)
    }

    pub(crate) fn allocate<T>(&mut self, len: usize) -> RawBuffer<T> {
        let address = self.address.wrapping_add(self.used_bytes as u64);
        let end = self.used_bytes.saturating_add(len.saturating_mul(size_of::<T>()));
        self.used_bytes = end.checked_next_multiple_of(SortWorkspace::ALIGN as usize).unwrap_or(usize::MAX);
        RawBuffer { address, len, marker: PhantomData }
    }

    /// Whether the workspace holds a further part of `count` elements. So it does where it is only measured.
    pub(crate) fn can_allocate<T>(mut self, count: usize) -> bool {
        self.allocate::<T>(count);
        !self.is_too_small()
    }

    /// A selection with the part that it needs as its own workspace. It takes slower kernels if only these
    /// fit what is left, so it must be the last part.
    pub(crate) fn attach_workspace<'i, 'o, K: Key>(
        &mut self,
        gpu: &Gpu,
        mut call: Call<'i, 'o, K, DeviceMemory>,
        spec: &EnvSpec,
    ) -> Result<Call<'i, 'o, K, DeviceMemory>, Error> {
        let left = self.capacity.map_or(u64::MAX, |given| given.saturating_sub(self.used_bytes) as u64);
        let room = left - left % SortWorkspace::ALIGN;
        let bytes = usize::try_from(gpu.workspace_bytes_with_limit(&call, spec, room)?).unwrap_or(usize::MAX);
        call.workspace = Some(self.allocate(bytes).view_mut());
        Ok(call)
    }
}

/// Elements of the workspace or of an output.
///
/// A selection with its views may be enqueued only between [`KernelLaunch::begin`] and the drop of that launch.
/// Whoever enqueues one promises that.
#[derive(Clone, Copy)]
pub(crate) struct RawBuffer<T> {
    pub(crate) address: u64,
    len: usize,
    marker: PhantomData<T>,
}

impl<T> RawBuffer<T> {
    /// Its address, without any element.
    pub(crate) const fn to_empty<U>(self) -> RawBuffer<U> {
        RawBuffer { address: self.address, len: 0, marker: PhantomData }
    }

    pub(crate) const fn view<'a>(self) -> DeviceView<'a, T> {
        // SAFETY: by the rule above the memory is checked and ordered before it is accessed. A step before
        // has written what is read.
        unsafe { DeviceView::from_raw(self.address, self.len) }
    }

    pub(crate) const fn view_mut<'a>(self) -> DeviceViewMut<'a, T> {
        // SAFETY: as above. Parts do not overlap, and the steps that use one follow each other on one stream.
        unsafe { DeviceViewMut::from_raw(self.address, self.len) }
    }
}
