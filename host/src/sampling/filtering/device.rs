//! Filters logits in device memory, with a single kernel.
#![allow(unsafe_code, reason = "launching a kernel and capturing a graph are unsafe")]

use super::{Filtering, FilteringShape, InputRows};
use crate::error::{BufferName, Error};
use crate::gpu::{DeviceMemory, Gpu, LaunchMode, WholeRowKernels, WholeRowLaunch, WorkspaceAllocator};
use crate::job::impl_device_job;
use crate::key::KeyType;
use crate::logit::Logit;
use crate::plan::Plan;
use crate::requirement::Contract;
use crate::sampling::device::{cutoff_search_plan, lower_logit_rows, with_mask};
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::params::{FilterParams, LogitRows, ScalarSource, TableRows};

impl_device_job! {
    ['o, K: Logit] Filtering<'_, 'o, K, DeviceMemory>: 'o;

    /// Loads the kernels for both short and long rows of logits with this element size. See
    /// [`Job::prepare`](crate::Job::prepare).
    fn prepare;
}

impl<K: Logit> Filtering<'_, '_, K, DeviceMemory> {
    /// Plans the kernel that searches each row for its *cutoff*, and then writes the filtered row. The cutoff
    /// identifies the last token that top-k and top-p keep.
    fn search_launch(
        &self,
        gpu: &Gpu,
        FilteringShape { rows, length, max_k, .. }: FilteringShape,
    ) -> WholeRowLaunch {
        let width = K::TYPE.width();
        let kernels = WholeRowKernels {
            team_kernel: kernel_for!(width, "draw", "_short_filter"),
            block_kernel: kernel_for!(width, "draw", "_filter"),
            cluster_kernel: kernel_for!(width, "draw_cluster", "_filter"),
        };
        gpu.plan_cutoff_search(kernels, [rows, length], self.filters.bisected_filters::<K>(length, max_k))
    }

    fn plan_on(&self, gpu: &Gpu, _: Contract) -> Result<Plan, Error> {
        let shape @ FilteringShape { rows, length, max_k, pitch, .. } = self.validate()?;
        let gpu_plan = self.search_launch(gpu, shape).describe(gpu);
        let reason = "logits are filtered where their buffers are";
        Ok(cutoff_search_plan::<K>(gpu_plan, [rows, length, max_k, pitch], reason))
    }

    fn prepare_on(&self, gpu: &Gpu, _: Contract) -> Result<(), Error> {
        self.search_launch(gpu, self.validate()?).prepare(gpu)
    }

    /// Validates the call, and enqueues its kernel.
    ///
    /// # Safety
    ///
    /// If `launch_mode` is [`LaunchMode::Captured`], the conditions of [`Self::capture`] apply.
    unsafe fn enqueue(mut self, gpu: &Gpu, _: Contract, launch_mode: LaunchMode) -> Result<(), Error> {
        let shape @ FilteringShape { rows, length, max_k, pitch, output_len } = self.validate()?;
        if output_len == 0 {
            return gpu.check_capture_state(launch_mode);
        }
        let separate_input =
            if let InputRows::OutOfPlace(logits) = self.logits { Some(logits.lower()) } else { None };
        let search = self.search_launch(gpu, shape);
        let mut launch = gpu.begin_launch(search.kernel, launch_mode)?;
        search.load_kernels(gpu)?;
        let out = launch.bind_output(BufferName::Filtered, &mut self.out, output_len)?.address;
        // A call that filters in place reads its logits from the output buffer.
        let in_place_rows = LogitRows {
            address: out,
            buffer_len: output_len as u64,
            pitch: pitch as u64,
            stride: 1,
            row_starts: ScalarSource::immediate(0),
            mask: 0,
            mask_rows: TableRows::SHARED,
            row_length: length as u64,
        };
        let input_rows = match &separate_input {
            Some(logits) => lower_logit_rows(logits, [rows, length], &mut launch)?,
            None => in_place_rows,
        };
        let eligibility = launch.bind_mask(&self.mask, [rows, length])?;
        let (k, float_parameters) = self.filters.lower(&mut launch, rows)?;
        // The kernel receives −∞ in the logits' own format. A 16-bit value is in the low half of the word.
        let mut neg_infinity_bytes = [0; 4];
        neg_infinity_bytes[..size_of::<K>()].copy_from_slice(bytemuck::bytes_of(&K::NEG_INFINITY_LOGIT));
        let params = FilterParams {
            logit_rows: with_mask(input_rows, eligibility),
            out,
            out_pitch: pitch as u64,
            k,
            float_parameters,
            max_k: max_k as u32,
            keeps_ties: self.keeps_ties.into(),
            is_bf16: (K::TYPE == KeyType::BF16).into(),
            neg_infinity_bits: u32::from_le_bytes(neg_infinity_bytes),
            is_top_p_over_vocabulary: self.filters.needs_vocabulary_weight().into(),
        };
        launch.finish_binding(&WorkspaceAllocator::NONE)?;
        // SAFETY: the search is the current kernel of `launch`. `validate` has checked the lengths of all
        // buffers, and that each row of the mask covers a row of logits. `finish_binding` has checked that
        // the output does not overlap a separate input.
        unsafe { search.launch(&launch, params) }
    }
}
