//! Launches the kernels of [jobs](crate::Job) other than a plain selection, such as sampling or routing.
//! These kernels run alone, or before or after selections with which they share a workspace.
#![allow(unsafe_code, reason = "launches kernels, and creates views of raw device addresses")]

use super::map_indices::{PerItemLaunch, per_item_launch};
use crate::args::{ArgSource, IntView, LoweredArg};
use crate::call::{Call, EnvSpec};
use crate::error::{BufferName, Error};
use crate::gpu::driver::Function;
use crate::gpu::driver::stream_order::{LaunchMode, MAX_READ_BUFFERS, MAX_WRITTEN_BUFFERS, StreamOrder};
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

/// Collects and checks the buffers of a launch, and then enqueues its kernel.
///
/// 1. [`Gpu::begin_launch`] loads the kernel.
/// 2. The `bind_…` methods register each buffer, and return its address for the kernel's parameters.
/// 3. [`finish_binding`](Self::finish_binding) checks the buffers against each other.
/// 4. [`launch`](Self::launch) enqueues the kernel. Further kernels and selections may follow.
///
/// All work that is enqueued on the engine's stream from step 3 until this value is dropped is ordered with
/// the streams that own the bound buffers.
pub(crate) struct KernelLaunch<'s> {
    gpu: &'s Gpu,
    function: Function,
    streams: StreamOrder<'s>,
    /// The bound inputs, as `(name, address, bytes)`.
    inputs: ArrayVec<(BufferName, u64, u64), MAX_READ_BUFFERS>,
    /// The bound outputs, as `(name, address, bytes)`.
    outputs: ArrayVec<(BufferName, u64, u64), MAX_WRITTEN_BUFFERS>,
}

impl Gpu {
    /// Loads a kernel, so that its launches can be captured.
    pub(crate) fn prepare_kernel(&self, kernel: KernelName) -> Result<(), Error> {
        self.load_function(kernel).map(drop)
    }

    /// Returns the number of SMs that launches are planned for. The Python package uses it to turn a fraction
    /// of the GPU into a number of SMs.
    #[doc(hidden)]
    #[must_use]
    pub const fn sm_count(&self) -> u32 {
        self.planner.limits.sm_count
    }

    /// Returns the plan of a job that consists of a single launch. Other callers use it as a base, and
    /// replace the fields that differ.
    ///
    /// `worker` says which threads handle a row, such as "a block per row", and `why` gives the reason for
    /// that choice. They and `keys_per_worker` become the [`GpuPlan`] fields with the same names.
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

    /// Loads `kernel`, makes the context current, and returns a [`KernelLaunch`] without any buffers.
    pub(crate) fn begin_launch(
        &self,
        kernel: KernelName,
        mode: LaunchMode,
    ) -> Result<KernelLaunch<'_>, Error> {
        self.check_capture_state(mode)?;
        let function = self.load_function(kernel)?;
        self.make_current()?;
        let streams = StreamOrder::new(&self.stream, mode);
        Ok(KernelLaunch { gpu: self, function, streams, inputs: ArrayVec::new(), outputs: ArrayVec::new() })
    }
}

/// Returns `address` if it is aligned to `required` bytes.
fn check_aligned(buffer: BufferName, address: u64, required: usize) -> Result<u64, Error> {
    let is_aligned = address.is_multiple_of(required as u64);
    if is_aligned { Ok(address) } else { Err(Error::Unaligned { buffer, address, required }) }
}

impl<'s> KernelLaunch<'s> {
    /// Switches to another kernel for the following launches. The bound buffers stay bound.
    pub(crate) fn set_kernel(&mut self, kernel: KernelName) -> Result<(), Error> {
        self.function = self.gpu.load_function(kernel)?;
        Ok(())
    }

    /// Binds an input of which the kernel reads `count` elements of `width` bytes, and returns its address.
    /// The caller must have checked that the input is long enough.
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

    /// Binds an input of which the kernel reads `count` elements, and returns its address. The caller must
    /// have checked that the input is long enough.
    pub(crate) fn bind_input<T>(
        &mut self,
        name: BufferName,
        view: &'s DeviceView<'_, T>,
        count: usize,
    ) -> Result<u64, Error> {
        self.bind_input_with_width(name, view, [count, size_of::<T>()])
    }

    /// Binds and returns the first `len` elements of an output. The caller must have checked that the output
    /// is long enough.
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

    /// Binds an integer input of which the kernel reads `count` elements, and returns its address and element
    /// type. The caller must have checked that the input is long enough.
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

    /// Binds an integer argument of a call with `row_count` rows. It is an *immediate*, which the host knows
    /// and which must fit in an `i64`, or a buffer with either one value for all rows or one per row. The
    /// length of a buffer is checked, but its values get no upper bound.
    pub(crate) fn bind_scalar(
        &mut self,
        name: BufferName,
        argument: &'s LoweredArg<'_, DeviceMemory>,
        row_count: usize,
    ) -> Result<ScalarSource, Error> {
        Ok(match &argument.source {
            ArgSource::Immediate(value) => ScalarSource::immediate(*value as i64),
            ArgSource::Deferred(view) => {
                // All rows share one value, which a call without rows does not need.
                check_buffer_len(name, row_count.min(1) as u128, view.len())?;
                let (address, element_type) = self.bind_integers(name, view, row_count.min(1))?;
                ScalarSource::deferred(address, element_type, i64::MAX)
            }
            ArgSource::Sequence(view) => self.bind_sequence(name, view, row_count)?,
        })
    }

    /// Binds an array with one integer per row, and checks its length.
    pub(crate) fn bind_sequence(
        &mut self,
        name: BufferName,
        view: &'s IntView<'_, DeviceMemory>,
        row_count: usize,
    ) -> Result<ScalarSource, Error> {
        check_buffer_len(name, row_count as u128, view.len())?;
        let (address, element_type) = self.bind_integers(name, view, row_count)?;
        Ok(ScalarSource::deferred_sequence(address, row_count as u64, element_type, i64::MAX))
    }

    /// Binds an optional mask and its *row map*, which gives the mask row of each segment. The caller must
    /// have validated the mask for `segments` segments of up to `length` keys.
    pub(crate) fn bind_mask(
        &mut self,
        mask: &'s Option<Mask<'_, DeviceMemory>>,
        [segments, length]: [usize; 2],
    ) -> Result<Eligibility, Error> {
        let Some(mask @ Mask { words, rows, row_map, .. }) = mask else { return Ok(Eligibility::ALL) };
        mask.check_is_packed()?;
        let row_map = match row_map {
            Some(row_map) => self.bind_sequence(BufferName::MaskRowMap, row_map, segments)?,
            None => ScalarSource::immediate(0),
        };
        let pitch = rows.pitch();
        let row_count = rows.row_count(words.len(), segments);
        // A mask without rows must not be read, even if the row map refers to a row.
        let words_per_row = if row_count == 0 { 0 } else { rows.width(words.len()).min(length.div_ceil(32)) };
        let words_read = row_count.saturating_sub(1) * pitch + words_per_row;
        let (address, _) = self.bind_integers(BufferName::Mask, words, words_read)?;
        Ok(Eligibility {
            // An empty mask may have the address 0, which would mean "no mask". Such a mask is never read, so
            // any other aligned address will do.
            mask: address.max(4),
            rows: TableRows { row_map, pitch: pitch as u64, count: row_count as u64 },
            words_per_row: words_per_row as u32,
            ..Eligibility::ALL
        })
    }

    /// Binds the workspace, and returns an allocator for it. [`finish_binding`](Self::finish_binding) later
    /// checks that the allocations fit.
    pub(crate) fn bind_workspace(
        &mut self,
        workspace: &'s mut Option<DeviceViewMut<'_, u8>>,
    ) -> Result<WorkspaceAllocator, Error> {
        let Some(workspace) = workspace else { return Ok(WorkspaceAllocator::NONE) };
        let address = workspace.source.acquire(&mut self.streams, BufferName::Workspace)?;
        Ok(WorkspaceAllocator { address, capacity: Some(workspace.len), used_bytes: 0 })
    }

    /// Checks the size and alignment of the workspace, and that no output overlaps another buffer. Then makes
    /// the engine's stream wait for the streams that own the buffers.
    ///
    /// Call this after the last buffer is bound or allocated, and before anything is enqueued.
    pub(crate) fn finish_binding(&mut self, allocator: &WorkspaceAllocator) -> Result<(), Error> {
        if allocator.used_bytes > 0 {
            let name = BufferName::Workspace;
            let required = allocator.used_bytes as u64;
            let capacity = allocator.capacity.ok_or(Error::WorkspaceMissing { required })?;
            check_buffer_len(name, required.into(), capacity)?;
            let address = check_aligned(name, allocator.address, SortWorkspace::ALIGN as usize)?;
            self.outputs.push((name, address, required));
        }
        check_no_overlap(&self.outputs, &self.inputs)?;
        self.streams.wait_for_owners()
    }

    /// Enqueues the kernel without clusters. `threads` and `shared_bytes` are per block.
    ///
    /// # Safety
    ///
    /// * [`finish_binding`](Self::finish_binding) must have succeeded.
    /// * `P` must be the kernel's parameter type, and `params` and the launch shape must meet the kernel's
    ///   documented requirements.
    /// * Every address in `params` must come from this `KernelLaunch` or its allocator, and the kernel must
    ///   stay within the bound or allocated elements.
    /// * During a graph capture, the conditions of [`Request::capture`](crate::Request::capture) also apply.
    pub(crate) unsafe fn launch<P: Copy>(
        &self,
        blocks: u32,
        [threads, shared_bytes]: [u32; 2],
        params: &P,
    ) -> Result<(), Error> {
        // SAFETY: `launch_with_shape` has the same conditions as this function.
        unsafe { self.launch_with_shape(LaunchShape::new(blocks, threads, shared_bytes), params) }
    }

    /// Enqueues the kernel with any launch shape, including one with clusters.
    ///
    /// # Safety
    ///
    /// The conditions of [`launch`](Self::launch) apply.
    pub(crate) unsafe fn launch_with_shape<P: Copy>(
        &self,
        shape: LaunchShape,
        params: &P,
    ) -> Result<(), Error> {
        // SAFETY: the caller guarantees that the parameters and the shape suit the kernel. Binding checked
        // that the buffers are aligned and that no output overlaps another buffer, and `streams` orders the
        // kernel with their other uses.
        unsafe { self.function.launch(self.gpu.stream.cu_stream(), shape, params) }
    }

    /// Enqueues the kernel with [one thread per item](per_item_launch), for `rows` rows of up to `items`
    /// items. Here an item is any unit of work, such as a word of a mask. The launch has no dynamic shared
    /// memory. `make_params` receives the log2 of the number of threads per row.
    ///
    /// # Safety
    ///
    /// The conditions of [`launch`](Self::launch) apply.
    pub(crate) unsafe fn launch_per_item<P: Copy>(
        &self,
        [rows, items]: [usize; 2],
        make_params: impl Fn(u32) -> P,
    ) -> Result<(), Error> {
        let PerItemLaunch { shape, threads_log2 } = per_item_launch(rows as u64, items as u64);
        // SAFETY: the caller guarantees the conditions of `launch`.
        unsafe { self.launch(shape.blocks, [shape.threads, 0], &make_params(threads_log2)) }
    }
}

/// A bump allocator for a workspace. An allocation never fails, so the same code can measure how much
/// workspace a job needs. [`KernelLaunch::finish_binding`] checks the total.
#[derive(Clone, Copy)]
pub(crate) struct WorkspaceAllocator {
    address: u64,
    /// The size of the caller's workspace in bytes, or `None` if there is no workspace.
    capacity: Option<usize>,
    /// The total size of the allocations. It saturates on overflow, which gives a size that no workspace has.
    pub(crate) used_bytes: usize,
}

impl WorkspaceAllocator {
    /// An allocator without a workspace, for jobs that need none, or that are only measured or prepared.
    pub(crate) const NONE: Self = Self::for_planning(None);

    /// Returns an allocator for a job that is only planned. The addresses of its allocations are not valid.
    pub(crate) const fn for_planning(capacity: Option<usize>) -> Self {
        Self { address: 0, capacity, used_bytes: 0 }
    }

    /// Returns whether there is a workspace, and the allocations exceed it.
    pub(crate) fn is_too_small(&self) -> bool {
        self.capacity.is_some_and(|capacity| capacity < self.used_bytes)
    }

    /// Allocates `len` elements, aligned to [`SortWorkspace::ALIGN`] bytes.
    pub(crate) fn allocate<T>(&mut self, len: usize) -> RawBuffer<T> {
        let address = self.address.wrapping_add(self.used_bytes as u64);
        let end = self.used_bytes.saturating_add(len.saturating_mul(size_of::<T>()));
        self.used_bytes = end.checked_next_multiple_of(SortWorkspace::ALIGN as usize).unwrap_or(usize::MAX);
        RawBuffer { address, len, marker: PhantomData }
    }

    /// Returns whether `count` more elements would fit. This is always true if there is no workspace.
    pub(crate) fn can_allocate<T>(mut self, count: usize) -> bool {
        // `self` is a copy, so the caller's allocator does not change.
        self.allocate::<T>(count);
        !self.is_too_small()
    }

    /// Allocates the workspace that the selection `call` needs, and returns the call with that workspace.
    ///
    /// If little space remains, the selection uses slower kernels that fit. It may take all remaining space,
    /// so this must be the last allocation.
    pub(crate) fn attach_workspace<'i, 'o, K: Key>(
        &mut self,
        gpu: &Gpu,
        mut call: Call<'i, 'o, K, DeviceMemory>,
        spec: &EnvSpec,
    ) -> Result<Call<'i, 'o, K, DeviceMemory>, Error> {
        let remaining_bytes =
            self.capacity.map_or(u64::MAX, |capacity| capacity.saturating_sub(self.used_bytes) as u64);
        // Round the limit down, because `allocate` rounds the size up.
        let max_bytes = remaining_bytes - remaining_bytes % SortWorkspace::ALIGN;
        let bytes =
            usize::try_from(gpu.workspace_bytes_with_limit(&call, spec, max_bytes)?).unwrap_or(usize::MAX);
        call.workspace = Some(self.allocate(bytes).view_mut());
        Ok(call)
    }
}

/// The address and length of a bound output, or of an allocation in the workspace.
///
/// Its views are not tied to any lifetime. A selection that uses them must therefore be enqueued only after
/// [`KernelLaunch::finish_binding`] has succeeded, and before that [`KernelLaunch`] is dropped.
#[derive(Clone, Copy)]
pub(crate) struct RawBuffer<T> {
    pub(crate) address: u64,
    len: usize,
    marker: PhantomData<T>,
}

impl<T> RawBuffer<T> {
    /// Returns a buffer with the same address and no elements, of any element type.
    pub(crate) const fn without_elements<U>(self) -> RawBuffer<U> {
        RawBuffer { address: self.address, len: 0, marker: PhantomData }
    }

    pub(crate) const fn view<'a>(self) -> DeviceView<'a, T> {
        // SAFETY: a view is used only as the comment on `RawBuffer` requires, so its memory has been checked
        // and is ordered with the engine's stream. An earlier step has written the elements that are read.
        unsafe { DeviceView::from_raw(self.address, self.len) }
    }

    pub(crate) const fn view_mut<'a>(self) -> DeviceViewMut<'a, T> {
        // SAFETY: a view is used only as the comment on `RawBuffer` requires, so its memory has been checked
        // and is ordered with the engine's stream. Buffers do not overlap, and all steps run on that one
        // stream.
        unsafe { DeviceViewMut::from_raw(self.address, self.len) }
    }
}
