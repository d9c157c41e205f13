//! Sampling from logits in device memory. A call takes one of two paths:
//!
//! * The *sorted path* selects the candidates into the workspace, and a second kernel samples from them.
//! * The *search* is a single kernel that reads whole rows, and finds the survivors without sorting. It needs
//!   no workspace.
//!
//! If the call writes log-probabilities over the whole vocabulary, a log-softmax kernel follows either path.
//!
//! In kernel names, `draw` stands for sampling.
#![allow(unsafe_code, reason = "launching a kernel and capturing a graph are unsafe")]

use super::log_softmax::log_softmax_launch;
use super::parameter::ParameterSource;
use super::{
    FilterSettings, MAX_SORTED_CANDIDATES, MaskedLogits, Parameter, SELECTION_SPEC, Sampling, SamplingShape,
    SurvivorOutputs,
};
use crate::args::ArgSource;
use crate::call::{Call, SegmentLayout};
use crate::composite::JobPlan;
use crate::error::{BufferName, Error};
use crate::gpu::{
    BisectedFilters, DeviceMemory, DeviceView, Gpu, KernelLaunch, LaunchMode, RawBuffer, WholeRowKernels,
    WholeRowLaunch, WorkspaceAllocator,
};
use crate::ids::{DeviceIdTable, IdMask, id_mask_kernel};
use crate::job::impl_device_job;
use crate::key::{Direction, KeyType};
use crate::logit::Logit;
use crate::memory::Memory;
use crate::plan::{EnginePlan, GpuPlan, Plan};
use crate::requirement::Contract;
use crate::rows::{InputRows, check_mask_size};
use crate::table::DeclaredLengths;
use crate::validate::elements_spanned_by_rows;
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::params::{
    Eligibility, LogSoftmaxParams, LogitRows, PassedLogit, RowParameter, SamplingParams, ScalarSource,
    TableRows,
};
use cluster_topk_abi::plan::KernelName;

/// The steps that precede the sampling kernel on the sorted path. They write to the workspace.
struct SortedPathSteps<'i, K: Logit> {
    /// The mask that excludes the empty columns (id −1) from the selection, if the call has ids.
    id_mask: Option<IdMask<RawBuffer<u32>>>,
    selection: Call<'i, 'static, K, DeviceMemory>,
    /// The address of the logits that the selection writes.
    candidate_logits: u64,
    /// The address of the column indices that the selection writes.
    candidate_columns: u64,
}

/// Registers the logits as an input of `launch`, and returns their description for a kernel, without a mask.
/// The first argument is the result of `Segments::lower`.
/// [`checked_dimensions`](crate::rows::checked_dimensions) must have accepted the rows.
pub(super) fn lower_logit_rows<'s, K: Logit>(
    (logits, layout, stride): &'s (DeviceView<'_, K>, SegmentLayout<'_, DeviceMemory>, usize),
    [rows, length]: [usize; 2],
    launch: &mut KernelLaunch<'s>,
) -> Result<LogitRows, Error> {
    let SegmentLayout::Rows { pitch, starts, .. } = layout else { return Err(Error::NotRows) };
    let (pitch, row_length) = (pitch.unwrap_or(length) as u64, length as u64);
    // The host cannot read the starts, so a row with a start may be anywhere in the buffer.
    let elements = match starts {
        Some(_) => DeviceMemory::view_len(logits),
        None => elements_spanned_by_rows(rows as u64, pitch, row_length, *stride) as usize,
    };
    let row_starts = match starts {
        Some(starts) => launch.bind_sequence(BufferName::Starts, starts, rows)?,
        None => ScalarSource::immediate(0),
    };
    Ok(LogitRows {
        address: launch.bind_input(BufferName::Keys, logits, elements)?,
        buffer_len: elements as u64,
        pitch,
        stride: *stride as u64,
        row_starts,
        mask: 0,
        mask_rows: TableRows::SHARED,
        row_length,
    })
}

/// Adds a mask to `logit_rows`.
///
/// `eligibility` is the mask as `bind_mask` or an `IdMask` describes it. A mask that has no rows gets the
/// address 0, so that it is not read. If a row map assigns a row of such a mask to a row of logits, the
/// kernel removes all tokens of that row.
pub(super) const fn with_mask(logit_rows: LogitRows, eligibility: Eligibility) -> LogitRows {
    let mask = if eligibility.rows.count > 0 { eligibility.mask } else { 0 };
    LogitRows { mask, mask_rows: eligibility.rows, ..logit_rows }
}

/// Returns the public plan of a sampling or filtering call that takes the search. The search kernel reads
/// whole rows to find each row's *cutoff*, which identifies the last token that top-k and top-p keep.
pub(super) fn cutoff_search_plan<K: Logit>(
    gpu_plan: GpuPlan,
    [rows, length, max_k, output_pitch]: [usize; 4],
    reason: &'static str,
) -> Plan {
    Plan {
        contract: SELECTION_SPEC.contract,
        direction: Direction::Largest,
        key_type: K::TYPE,
        num_segments: rows as u64,
        max_segment_size: length as u64,
        max_length_assumed: false,
        max_k: max_k as u64,
        output_pitch: output_pitch as u64,
        engine: EnginePlan::Gpu(gpu_plan),
        reason: reason.into(),
    }
}

/// Returns whether a search is faster than the sorted path. The thresholds come from timing both on an H200.
fn is_search_faster_than_sort(
    gpu: &Gpu,
    SamplingShape { rows, length, max_k }: SamplingShape,
    filters: BisectedFilters,
) -> bool {
    /// Sorting more than this many candidates per row takes longer than a search, even if there are few rows.
    const MAX_K_FOR_FAST_SORT: usize = 768;
    // The search of a short row is a bisection. Each step depends on the previous one, so the search takes
    // several microseconds even on an idle GPU. In that time, an SM can sort and sample from the following
    // number of candidates.
    let break_even_candidates_per_sm = match filters {
        BisectedFilters { has_top_k: true, has_top_p: true, .. } => 1024,
        BisectedFilters { has_top_k: true, .. } => 512,
        BisectedFilters { has_top_p: true, .. } => 320,
        _ => 0,
    };
    // Each row occupies at least a warp, so it counts as at least 32 candidates.
    let is_quickly_sorted = max_k <= MAX_K_FOR_FAST_SORT
        && rows.max(1) * max_k.max(32) <= break_even_candidates_per_sm * gpu.sm_count() as usize;
    // A search only wins on rows of up to 64 logits, or on rows of up to `MAX_SORTED_CANDIDATES` logits of
    // which at least a fifth are candidates.
    (length <= 64 || length <= (5 * max_k).min(MAX_SORTED_CANDIDATES)) && !is_quickly_sorted
}

impl_device_job! {
    ['o, K: Logit] Sampling<'_, 'o, K, DeviceMemory>: 'o;

    /// Loads the kernels in advance. See [`Job::prepare`](crate::Job::prepare).
    fn prepare;

    /// Returns the size of the workspace in bytes. See [`Job::workspace_bytes`](crate::Job::workspace_bytes).
    ///
    /// A call that sorts its candidates uses one logit plus 4 bytes per candidate, the workspace of the
    /// selection, and room for a mask if it has ids. A call that does not sort uses none.
    fn workspace_bytes;
}

impl<'i, K: Logit> Sampling<'i, '_, K, DeviceMemory> {
    /// The kernel that samples from sorted candidates.
    const SORTED_KERNEL: KernelName = kernel_for!(K::TYPE.width(), "draw", "_sorted");

    /// Allocates the sorted path's buffers from `scratch`, and returns its steps.
    fn sorted_path_steps(
        &self,
        gpu: &Gpu,
        shape: SamplingShape,
        scratch: &mut WorkspaceAllocator,
    ) -> Result<SortedPathSteps<'i, K>, Error> {
        let SamplingShape { rows, length, max_k } = shape;
        let has_mask = self.input.mask.is_some();
        let ids = self.ids.column_ids.filter(|_| rows > 0 && length > 0);
        let id_mask =
            ids.map(|ids| ids.allocate_id_mask(has_mask, [rows, length], |count| scratch.allocate(count)));
        let mask = id_mask.map(|id_mask| id_mask.as_mask()).or(self.input.mask);
        let candidate_count = rows.saturating_mul(max_k);
        let logits = scratch.allocate::<K>(candidate_count);
        let columns = scratch.allocate::<i32>(candidate_count);
        let selection =
            MaskedLogits { mask, ..self.input }.selection_call(max_k, logits.view_mut(), columns.view_mut());
        let selection = scratch.attach_workspace(gpu, selection, &SELECTION_SPEC)?;
        Ok(SortedPathSteps {
            id_mask,
            selection,
            candidate_logits: logits.address,
            candidate_columns: columns.address,
        })
    }

    /// Returns the selection, kernels and workspace size of the sorted path.
    fn sorted_path_plan(&self, gpu: &Gpu, shape: SamplingShape) -> Result<JobPlan<'i, K>, Error> {
        let mut scratch = WorkspaceAllocator::NONE;
        let SortedPathSteps { id_mask, selection: first_selection, .. } =
            self.sorted_path_steps(gpu, shape, &mut scratch)?;
        let log_softmax = self.optional_log_softmax_launch(gpu, shape);
        let auxiliary_kernels = [id_mask.map(|_| id_mask_kernel::<K>()), Some(Self::SORTED_KERNEL), None];
        Ok(JobPlan {
            spec: SELECTION_SPEC,
            first_selection,
            later_selections: Vec::new(),
            auxiliary_kernels,
            log_softmax,
            workspace_bytes: scratch.used_bytes,
        })
    }

    fn plan_on(&self, gpu: &Gpu, _: Contract) -> Result<Plan, Error> {
        let shape = self.validate()?;
        let Some(search) = self.chosen_search_launch(gpu, shape)? else {
            return self.sorted_path_plan(gpu, shape)?.into_plan(gpu);
        };
        let mut gpu_plan = search.describe(gpu);
        if let Some(log_softmax) = self.optional_log_softmax_launch(gpu, shape) {
            log_softmax.add_to_plan(&mut gpu_plan);
        }
        // If the call searches only for lack of workspace, report how much the sorted path needs.
        if self.preferred_search_launch(gpu, shape)?.is_none() {
            gpu_plan.wanted_workspace = Some(self.sorted_path_plan(gpu, shape)?.workspace_bytes as u64);
        }
        let reason = "tokens are drawn where their buffers are";
        let output_pitch = 1;
        Ok(cutoff_search_plan::<K>(gpu_plan, [shape.rows, shape.length, shape.max_k, output_pitch], reason))
    }

    fn workspace_bytes_on(&self, gpu: &Gpu, _: Contract) -> Result<usize, Error> {
        let shape = self.validate()?;
        match self.preferred_search_launch(gpu, shape)? {
            Some(_) => Ok(0),
            None => Ok(self.sorted_path_plan(gpu, shape)?.workspace_bytes),
        }
    }

    fn prepare_on(&self, gpu: &Gpu, _: Contract) -> Result<(), Error> {
        let shape = self.validate()?;
        let prefers_sort = self.preferred_search_launch(gpu, shape)?.is_none();
        // For short rows (see `may_sort_or_search`), load both paths, because the call that is captured later
        // may have a different `k`. Load the sorted path even if the workspace is too small, because the
        // caller may provide it later.
        let may_take_either_path = self.may_sort_or_search(shape);
        if prefers_sort || may_take_either_path {
            self.sorted_path_plan(gpu, shape)?.prepare(gpu)?;
        }
        if may_take_either_path || self.chosen_search_launch(gpu, shape)?.is_some() {
            self.search_launch(gpu, shape)?.prepare(gpu)?;
        }
        gpu.prepare_kernel(Self::SORTED_KERNEL)?;
        self.optional_log_softmax_launch(gpu, shape).map_or(Ok(()), |log_softmax| log_softmax.prepare(gpu))
    }

    /// Plans the log-softmax kernel, if the call writes log-probabilities over the whole vocabulary.
    fn optional_log_softmax_launch(
        &self,
        gpu: &Gpu,
        SamplingShape { rows, length, .. }: SamplingShape,
    ) -> Option<WholeRowLaunch> {
        self.needs_log_softmax().then(|| log_softmax_launch::<K>(gpu, [rows, length]))
    }

    /// Returns whether the rows are *short*, with at most [`MAX_SORTED_CANDIDATES`] logits, and no option
    /// decides the path. The faster path then depends on `k` and the number of rows, so the kernels of both
    /// paths are loaded.
    fn may_sort_or_search(&self, shape: SamplingShape) -> bool {
        !self.must_sort() && shape.length <= MAX_SORTED_CANDIDATES && !self.filters.needs_vocabulary_weight()
    }

    /// Chooses the path, assuming that the workspace is large enough. Returns the search's launch, or `None`
    /// for the sorted path.
    fn preferred_search_launch(
        &self,
        gpu: &Gpu,
        shape: SamplingShape,
    ) -> Result<Option<WholeRowLaunch>, Error> {
        // Top-p over the vocabulary needs the weight (unnormalised probability) of every token. Computing the
        // weights is most of a search's work, so sorting would save nothing.
        let prefers_search = self.filters.needs_vocabulary_weight()
            || is_search_faster_than_sort(gpu, shape, self.bisected_filters(shape));
        let sorts = self.must_sort() || shape.max_k <= MAX_SORTED_CANDIDATES && !prefers_search;
        (!sorts).then(|| self.search_launch(gpu, shape)).transpose()
    }

    /// Chooses the path for the workspace that the call actually has. Returns the search's launch, or `None`
    /// for the sorted path. Unless it must sort, a call whose workspace is too small falls back to the
    /// search.
    fn chosen_search_launch(&self, gpu: &Gpu, shape: SamplingShape) -> Result<Option<WholeRowLaunch>, Error> {
        let preferred = self.preferred_search_launch(gpu, shape)?;
        if preferred.is_some() || self.must_sort() {
            return Ok(preferred);
        }
        let workspace_len = self.workspace.as_ref().map_or(0, DeviceMemory::view_mut_len);
        let mut scratch = WorkspaceAllocator::for_planning(Some(workspace_len));
        self.sorted_path_steps(gpu, shape, &mut scratch)?;
        scratch.is_too_small().then(|| self.search_launch(gpu, shape)).transpose()
    }

    /// Plans the search. No selection runs on this path, so this also validates the stride and the mask.
    fn search_launch(&self, gpu: &Gpu, shape: SamplingShape) -> Result<WholeRowLaunch, Error> {
        let dimensions @ [rows, length] = InputRows::OutOfPlace(self.input.logits).dimensions()?;
        check_mask_size(self.input.mask, rows, DeclaredLengths::Exactly(length))?;
        let width = K::TYPE.width();
        let kernels = match self.ids.column_ids {
            Some(_) => WholeRowKernels {
                team_kernel: kernel_for!(width, "draw", "_short_ids"),
                block_kernel: kernel_for!(width, "draw", "_unsorted_ids"),
                cluster_kernel: kernel_for!(width, "draw_cluster", "_unsorted_ids"),
            },
            None => WholeRowKernels {
                team_kernel: kernel_for!(width, "draw", "_short"),
                block_kernel: kernel_for!(width, "draw", "_unsorted"),
                cluster_kernel: kernel_for!(width, "draw_cluster", "_unsorted"),
            },
        };
        Ok(gpu.plan_cutoff_search(kernels, dimensions, self.bisected_filters(shape)))
    }

    fn bisected_filters(&self, SamplingShape { length, max_k, .. }: SamplingShape) -> BisectedFilters {
        self.filters.bisected_filters::<K>(length, max_k)
    }

    /// Returns which logit the sampling kernel passes to the log-softmax kernel that follows it.
    /// [`PassedLogit`] explains the cases.
    const fn passed_logit(&self) -> PassedLogit {
        if !self.needs_log_softmax() {
            PassedLogit::None
        } else if self.input.mask.is_some() || self.ids.column_ids.is_some() {
            PassedLogit::Sampled
        } else {
            PassedLogit::Best
        }
    }

    /// Validates the call, and enqueues its kernels.
    ///
    /// # Safety
    ///
    /// If `launch_mode` is [`LaunchMode::Captured`], the conditions of [`Self::capture`] apply.
    unsafe fn enqueue(mut self, gpu: &Gpu, _: Contract, launch_mode: LaunchMode) -> Result<(), Error> {
        let shape @ SamplingShape { rows, length, max_k, .. } = self.validate()?;
        if rows == 0 {
            return gpu.check_capture_state(launch_mode);
        }
        let lowered_logits = self.input.logits.lower();
        let log_softmax = self.optional_log_softmax_launch(gpu, shape);
        let mut search = self.chosen_search_launch(gpu, shape)?;
        // Kernels cannot be loaded during a capture. If `may_sort_or_search` holds and the kernels of the
        // selection turn out not to be loaded, the call falls back to the search. Every such call loads the
        // search's kernels, so after one eager call a graph can capture a batch of any size.
        let fallback_search =
            self.may_sort_or_search(shape).then(|| self.search_launch(gpu, shape)).transpose()?;
        let mut workspace = self.workspace.take();
        let passed_logit = self.passed_logit();
        let mut launch =
            gpu.begin_launch(search.map_or(Self::SORTED_KERNEL, |search| search.kernel), launch_mode)?;
        // Load the kernels first, so that a failure to load one is reported before anything is written.
        [search.or(fallback_search), log_softmax]
            .into_iter()
            .flatten()
            .try_for_each(|step| step.load_kernels(gpu))?;
        gpu.prepare_kernel(Self::SORTED_KERNEL)?;
        let mut scratch = launch.bind_workspace(&mut workspace)?;
        let sorted_steps =
            search.is_none().then(|| self.sorted_path_steps(gpu, shape, &mut scratch)).transpose()?;
        let (id_mask, candidate_logits, candidate_columns) = match &sorted_steps {
            Some(steps) => (steps.id_mask, steps.candidate_logits, steps.candidate_columns),
            None => (None, 0, 0),
        };
        let ids = match &self.ids.column_ids {
            Some(ids) => ids.lower(&mut launch, [rows, length])?,
            None => DeviceIdTable::ABSENT,
        };
        let caller_mask = launch.bind_mask(&self.input.mask, [rows, length])?;
        let [survivors, probabilities] = match &mut self.survivors {
            Some(SurvivorOutputs { tokens, probabilities }) => [
                launch.bind_output(BufferName::Survivors, tokens, rows * max_k)?.address,
                launch.bind_output(BufferName::Probabilities, probabilities, rows * max_k)?.address,
            ],
            None => [0; 2],
        };
        let (k, [temperature, min_p, top_p]) = self.filters.lower(&mut launch, rows)?;
        let unmasked_rows = lower_logit_rows(&lowered_logits, [rows, length], &mut launch)?;
        let needs_vocabulary_weight = self.filters.needs_vocabulary_weight();
        // The sorted path's kernel gets one thread per candidate, rounded up to whole warps. It gets the
        // largest block if it must also sum the weights of the whole row.
        let threads_for_candidates =
            (max_k as u32).next_multiple_of(32).clamp(32, SamplingParams::MAX_THREADS);
        let params = SamplingParams {
            candidate_logits,
            candidate_columns,
            ids: ids.address,
            id_pitch: ids.pitch,
            tokens: launch.bind_output(BufferName::Tokens, &mut self.tokens, rows)?.address,
            survivors,
            probabilities,
            log_probabilities: match &mut self.log_probabilities {
                Some((_, out)) => launch.bind_output(BufferName::LogProbabilities, out, rows)?.address,
                None => 0,
            },
            logit_rows: with_mask(
                unmasked_rows,
                id_mask.map_or(caller_mask, |id_mask| id_mask.to_eligibility()),
            ),
            k,
            seed: self.seed.lower(&mut launch, BufferName::Seeds, rows, u64::from)?,
            position: self.position.lower(&mut launch, BufferName::Positions, rows, u64::from)?,
            temperature,
            min_p,
            top_p,
            max_k: max_k as u32,
            pitch: max_k as u32,
            threads: if needs_vocabulary_weight {
                SamplingParams::MAX_THREADS
            } else {
                threads_for_candidates
            },
            is_bf16: (K::TYPE == KeyType::BF16).into(),
            is_top_p_over_vocabulary: needs_vocabulary_weight.into(),
            first_id: self.ids.offset as u32,
            passed_logit,
        };
        launch.finish_binding(&scratch)?;
        if let Some(id_mask) = id_mask {
            launch.set_kernel(id_mask_kernel::<K>())?;
            // SAFETY: the buffers are bound, and the kernel has been set. `validate` has checked the lengths
            // of the ids and the mask.
            unsafe { id_mask.enqueue_build(&launch, ids, caller_mask) }?;
            launch.set_kernel(Self::SORTED_KERNEL)?;
        }
        if let Some(SortedPathSteps { selection, .. }) = sorted_steps {
            // SAFETY: the caller guarantees the conditions for a capture. `launch` has finished binding the
            // workspace that the selection uses, and is still alive.
            match unsafe { gpu.enqueue_selection(selection, &SELECTION_SPEC, launch_mode) } {
                Err(Error::NotPrepared) if let Some(fallback_search) = fallback_search => {
                    launch.set_kernel(fallback_search.kernel)?;
                    search = Some(fallback_search);
                }
                result => result?,
            }
        }
        match search {
            // SAFETY: the search is the current kernel of `launch`. `search_launch` has checked the size of
            // the mask, and `validate` has checked the lengths of the other buffers.
            Some(search) => unsafe { search.launch(&launch, params) }?,
            None => {
                // SAFETY: the current kernel is `SORTED_KERNEL`. It takes one block per row, and runs after
                // the selection has written the candidates. The selection has checked the size of the mask,
                // and `validate` has checked the lengths of the other buffers.
                unsafe {
                    launch.launch(rows as u32, [params.threads, SamplingParams::REDUCTION_BYTES], &params)
                }?
            }
        }
        if let Some(log_softmax) = log_softmax {
            launch.set_kernel(log_softmax.kernel)?;
            // Log-probabilities over the vocabulary come from the raw logits, so there is no mask, and the
            // temperature is 1.
            let params = LogSoftmaxParams {
                logit_rows: unmasked_rows,
                ids: ids.address,
                id_pitch: ids.pitch,
                temperature: RowParameter {
                    address: 0,
                    stride_bytes: 0,
                    immediate_bits: 1f32.to_bits().into(),
                },
                tokens: params.tokens,
                log_probabilities: params.log_probabilities,
                log_sum_exps: 0,
                k: 1,
                words_per_token: 1,
                first_id: params.first_id,
                passed_logit,
                is_bf16: params.is_bf16,
                reserved: 0,
            };
            // SAFETY: the kernel has been set, and uses the same validated buffers as the sampling kernel,
            // which has been enqueued before it.
            unsafe { log_softmax.launch(&launch, params) }?;
        }
        Ok(())
    }
}

impl FilterSettings<'_, DeviceMemory> {
    /// Returns the filters whose cutoffs the search may have to find, in a row of `length` logits with up to
    /// `max_k` candidates. A filter's *cutoff* identifies the last token that the filter keeps. The kernel
    /// for short rows finds each cutoff by bisection, so these filters determine how long that kernel takes.
    pub(super) fn bisected_filters<K: Logit>(&self, length: usize, max_k: usize) -> BisectedFilters {
        let may_have_top_k = max_k < length || !matches!(self.k.source, ArgSource::Immediate(_));
        // A single candidate is simply the best token, which is found without bisection.
        let has_several_candidates = max_k > 1;
        BisectedFilters {
            has_top_k: has_several_candidates && may_have_top_k,
            has_top_p: has_several_candidates && self.may_have_top_p(),
            has_many_ties: size_of::<K>() < size_of::<f32>(),
        }
    }

    /// Registers the filters' buffers as inputs of `launch`. Returns the kernel parameters for `k`, and for
    /// temperature, min-p and top-p, in that order.
    pub(super) fn lower<'s>(
        &'s self,
        launch: &mut KernelLaunch<'s>,
        rows: usize,
    ) -> Result<(ScalarSource, [RowParameter; 3]), Error> {
        let floats = [
            self.temperature.lower_float(launch, BufferName::Temperatures, rows)?,
            self.min_p.lower_float(launch, BufferName::MinPs, rows)?,
            self.top_p.lower_float(launch, BufferName::TopPs, rows)?,
        ];
        Ok((launch.bind_scalar(BufferName::Ks, &self.k, rows)?, floats))
    }
}

impl Parameter<'_, f32, DeviceMemory> {
    /// Registers the parameter's buffer, if any, as an input of `launch`, and returns the kernel parameter.
    pub(super) fn lower_float<'s>(
        &'s self,
        launch: &mut KernelLaunch<'s>,
        name: BufferName,
        rows: usize,
    ) -> Result<RowParameter, Error> {
        self.lower(launch, name, rows, |value| value.to_bits().into())
    }
}

impl<T: Copy> Parameter<'_, T, DeviceMemory> {
    /// Registers the parameter's buffer, if any, as an input of `launch`, and returns the kernel parameter.
    /// `to_bits` encodes an immediate.
    fn lower<'s>(
        &'s self,
        launch: &mut KernelLaunch<'s>,
        name: BufferName,
        rows: usize,
        to_bits: fn(T) -> u64,
    ) -> Result<RowParameter, Error> {
        let (view, count, stride_bytes) = match &self.0 {
            ParameterSource::Immediate(value) => {
                return Ok(RowParameter { address: 0, stride_bytes: 0, immediate_bits: to_bits(*value) });
            }
            ParameterSource::Shared(view) => (view, 1, 0),
            ParameterSource::PerRow(view) => (view, rows, size_of::<T>() as u64),
        };
        Ok(RowParameter { address: launch.bind_input(name, view, count)?, stride_bytes, immediate_bits: 0 })
    }
}
