//! Sampling from logits in device memory: a selection into the workspace and a kernel that draws, or one
//! kernel that searches whole rows.
#![allow(unsafe_code, reason = "a launch is unsafe, and nothing can check what becomes of a graph")]

use super::log_softmax::log_softmax_launch;
use super::parameter::ParameterSource;
use super::{
    FilterSettings, MAX_SORTED_CANDIDATES, MaskedLogits, Parameter, SELECTION_SPEC, Sampling, SamplingShape,
    SurvivorOutputs,
};
use crate::args::ArgSource;
use crate::call::{Call, SegmentLayout};
use crate::composite::JobPlan;
use crate::env::Env;
use crate::error::{BufferName, Error};
use crate::gpu::{
    BisectedFilters, DeviceMemory, DeviceView, Gpu, KernelLaunch, LaunchMode, RawBuffer, WholeRowKernels,
    WholeRowLaunch, WorkspaceAllocator,
};
use crate::ids::{DeviceIdTable, IdMask, id_mask_kernel};
use crate::job::impl_job;
use crate::key::{Direction, KeyType};
use crate::logit::Logit;
use crate::memory::Memory;
use crate::plan::{EnginePlan, GpuPlan, Plan};
use crate::rows::{InputRows, check_mask_size};
use crate::table::DeclaredLengths;
use crate::validate::elements_spanned_by_rows;
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::params::{
    Eligibility, LogSoftmaxParams, LogitRows, PassedLogit, RowParameter, SamplingParams, ScalarSource,
    TableRows,
};
use cluster_topk_abi::plan::KernelName;

/// What comes before a draw from sorted candidates, on parts of the workspace.
struct SortedPathSteps<'i, K: Logit> {
    id_mask: Option<IdMask<RawBuffer<u32>>>,
    selection: Call<'i, 'static, K, DeviceMemory>,
    /// The addresses of its logits and columns.
    output_addresses: [u64; 2],
}

/// Where a kernel finds rows that [`dimensions`](crate::rows::dimensions) has checked, without a mask.
pub(super) fn lower_logit_rows<'s, K: Logit>(
    (logits, form, stride): &'s (DeviceView<'_, K>, SegmentLayout<'_, DeviceMemory>, usize),
    [rows, length]: [usize; 2],
    launch: &mut KernelLaunch<'s>,
) -> Result<LogitRows, Error> {
    let SegmentLayout::Rows { pitch, starts, .. } = form else { return Err(Error::NotRows) };
    let (pitch, row_length) = (pitch.unwrap_or(length) as u64, length as u64);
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

/// The same rows under a mask. One without a row is not read: no token is left where a map names one.
pub(super) const fn with_mask(vocabulary: LogitRows, eligible: Eligibility) -> LogitRows {
    let mask = if eligible.rows.count > 0 { eligible.mask } else { 0 };
    LogitRows { mask, mask_rows: eligible.rows, ..vocabulary }
}

/// The plan of a job that searches whole rows, with the bound of `k` and the pitch of its output.
pub(super) fn cutoff_search_plan<K: Logit>(
    of_gpu: GpuPlan,
    [rows, length, max_k, pitch]: [usize; 4],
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
        output_pitch: pitch as u64,
        engine: EnginePlan::Gpu(of_gpu),
        reason: reason.into(),
    }
}

/// Whether a search takes less time than it takes to sort `max_k` candidates and give them a block. The limits
/// come from timings of both ways on an H200.
fn is_search_faster_than_sort(
    gpu: &Gpu,
    SamplingShape { rows, length, max_k }: SamplingShape,
    bisects: BisectedFilters,
) -> bool {
    /// Sorting more candidates of a row takes longer than a bisection, however few the rows are.
    const MAX_K_FOR_FAST_SORT: usize = 768;
    // The steps of a bisection wait for each other, so it takes several microseconds even on an idle GPU. In that
    // time a multiprocessor sorts and draws from so many candidates, of which each row counts for a warp at least.
    let as_long = match bisects {
        BisectedFilters { has_top_k: true, has_top_p: true, .. } => 1024,
        BisectedFilters { has_top_k: true, .. } => 512,
        BisectedFilters { has_top_p: true, .. } => 320,
        _ => 0,
    };
    let is_quickly_sorted =
        max_k <= MAX_K_FOR_FAST_SORT && rows.max(1) * max_k.max(32) <= as_long * gpu.sm_count() as usize;
    (length <= 64 || length <= (5 * max_k).min(MAX_SORTED_CANDIDATES)) && !is_quickly_sorted
}

impl_job!(
    ['o, K: Logit, R, A, D, B] Sampling<'_, 'o, K, DeviceMemory>: 'o, DeviceMemory, Env<Gpu, R, A, D, B>,
    workspace_bytes, prepare, capture
);

#[allow(clippy::missing_errors_doc, reason = "those of `Job`")]
impl<'i, K: Logit> Sampling<'i, '_, K, DeviceMemory> {
    const SORTED_KERNEL: KernelName = kernel_for!(K::TYPE.width(), "draw", "_sorted");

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
        let mask = id_mask.map(|marks| marks.as_mask()).or(self.input.mask);
        let all = rows.saturating_mul(max_k);
        let (logits, columns) = (scratch.allocate::<K>(all), scratch.allocate::<i32>(all));
        let selection =
            MaskedLogits { mask, ..self.input }.selection_call(max_k, logits.view_mut(), columns.view_mut());
        let selection = scratch.attach_workspace(gpu, selection, &SELECTION_SPEC)?;
        Ok(SortedPathSteps { id_mask, selection, output_addresses: [logits.address, columns.address] })
    }

    /// The parts of a call that sorts its candidates.
    fn job_plan(&self, gpu: &Gpu, shape: SamplingShape) -> Result<JobPlan<'i, K>, Error> {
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

    /// Describes what `run` would do, and why. See [`Job::plan`](crate::Job::plan).
    pub fn plan<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<Plan, Error> {
        let (gpu, shape) = (&env.engine, self.validate()?);
        let Some(search) = self.chosen_search_launch(gpu, shape)? else {
            return self.job_plan(gpu, shape)?.into_plan(gpu);
        };
        let mut of_gpu = search.describe(gpu);
        if let Some(log_softmax) = self.optional_log_softmax_launch(gpu, shape) {
            log_softmax.add_to_plan(&mut of_gpu);
        }
        if self.preferred_search_launch(gpu, shape)?.is_none() {
            of_gpu.wanted_workspace = Some(self.job_plan(gpu, shape)?.workspace_bytes as u64);
        }
        let reason = "tokens are drawn where their buffers are";
        Ok(cutoff_search_plan::<K>(of_gpu, [shape.rows, shape.length, shape.max_k, 1], reason))
    }

    /// Returns the size of the workspace in bytes. See [`Job::workspace_bytes`](crate::Job::workspace_bytes).
    ///
    /// A call that sorts its candidates uses one logit plus 4 bytes per candidate, the workspace of the
    /// selection, and room for a mask if it has ids. A call that does not sort uses none.
    pub fn workspace_bytes<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<usize, Error> {
        let (gpu, shape) = (&env.engine, self.validate()?);
        match self.preferred_search_launch(gpu, shape)? {
            Some(_) => Ok(0),
            None => Ok(self.job_plan(gpu, shape)?.workspace_bytes),
        }
    }

    /// Loads the kernels in advance. See [`Job::prepare`](crate::Job::prepare).
    pub fn prepare<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        let (gpu, shape) = (&env.engine, self.validate()?);
        let sorts = self.preferred_search_launch(gpu, shape)?.is_none();
        // Short rows get both ways, since the `k` of a capture may be given later. So may the workspace.
        let may_do_either = self.may_sort_or_search(shape);
        if sorts || may_do_either {
            self.job_plan(gpu, shape)?.prepare(gpu)?;
        }
        if may_do_either || self.chosen_search_launch(gpu, shape)?.is_some() {
            self.search_launch(gpu, shape)?.prepare(gpu)?;
        }
        gpu.prepare_kernel(Self::SORTED_KERNEL)?;
        self.optional_log_softmax_launch(gpu, shape).map_or(Ok(()), |sum| sum.prepare(gpu))
    }

    /// Enqueues the work on the stream of `env`. See [`Job::run`](crate::Job::run).
    ///
    /// It returns the same errors as on host memory, as far as the host can detect them. No output is written
    /// in that case.
    pub fn run<R, A, D, B>(self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        // SAFETY: nothing is captured.
        unsafe { self.enqueue(&env.engine, LaunchMode::Eager) }
    }

    /// Records the call into the CUDA graph that is being captured. See
    /// [`Job::capture`](crate::Job::capture).
    ///
    /// # Safety
    ///
    /// The same conditions apply as for [`Request::capture`](crate::Request::capture).
    pub unsafe fn capture<R, A, D, B>(self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        // SAFETY: the caller's promise.
        unsafe { self.enqueue(&env.engine, LaunchMode::Captured) }
    }

    fn optional_log_softmax_launch(
        &self,
        gpu: &Gpu,
        SamplingShape { rows, length, .. }: SamplingShape,
    ) -> Option<WholeRowLaunch> {
        self.needs_log_softmax().then(|| log_softmax_launch::<K>(gpu, [rows, length]))
    }

    /// Whether the rows are so short that their number and `k` decide between a sort and a search.
    fn may_sort_or_search(&self, shape: SamplingShape) -> bool {
        !self.must_sort() && shape.length <= MAX_SORTED_CANDIDATES && !self.filters.needs_vocabulary_weight()
    }

    /// The search of whole rows, unless a call with enough workspace sorts its candidates.
    fn preferred_search_launch(
        &self,
        gpu: &Gpu,
        shape: SamplingShape,
    ) -> Result<Option<WholeRowLaunch>, Error> {
        // The units of the vocabulary take a pass with a weight for each logit, which is most of a search.
        let prefers_search = self.filters.needs_vocabulary_weight()
            || is_search_faster_than_sort(gpu, shape, self.bisected_filters(shape));
        let sorts = self.must_sort() || shape.max_k <= MAX_SORTED_CANDIDATES && !prefers_search;
        (!sorts).then(|| self.search_launch(gpu, shape)).transpose()
    }

    /// The search that the call runs with the workspace that it was given, unless it sorts.
    fn chosen_search_launch(&self, gpu: &Gpu, shape: SamplingShape) -> Result<Option<WholeRowLaunch>, Error> {
        let preferred = self.preferred_search_launch(gpu, shape)?;
        if preferred.is_some() || self.must_sort() {
            return Ok(preferred);
        }
        let given = self.workspace.as_ref().map_or(0, DeviceMemory::view_mut_len);
        let mut scratch = WorkspaceAllocator::for_planning(Some(given));
        self.sorted_path_steps(gpu, shape, &mut scratch)?;
        scratch.is_too_small().then(|| self.search_launch(gpu, shape)).transpose()
    }

    /// The search of whole rows. It checks what a selection of the candidates would.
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

    /// What the draw leaves for the log-softmax behind it.
    const fn passed_logit(&self) -> PassedLogit {
        if !self.needs_log_softmax() {
            PassedLogit::None
        } else if self.input.mask.is_some() || self.ids.column_ids.is_some() {
            PassedLogit::Sampled
        } else {
            PassedLogit::Best
        }
    }

    /// # Safety
    ///
    /// That of [`Self::capture`], where the lifetimes say so.
    unsafe fn enqueue(mut self, gpu: &Gpu, lifetimes: LaunchMode) -> Result<(), Error> {
        let shape @ SamplingShape { rows, length, max_k, .. } = self.validate()?;
        if rows == 0 {
            return gpu.check_capture_state(lifetimes);
        }
        let whole_rows = self.input.logits.lower();
        let log_softmax = self.optional_log_softmax_launch(gpu, shape);
        let mut search = self.chosen_search_launch(gpu, shape)?;
        // After any first call on short rows, a graph can capture a batch of any size.
        let substitute =
            self.may_sort_or_search(shape).then(|| self.search_launch(gpu, shape)).transpose()?;
        let (mut workspace, passed_logit) = (self.workspace.take(), self.passed_logit());
        let mut launch =
            gpu.begin_launch(search.map_or(Self::SORTED_KERNEL, |search| search.kernel), lifetimes)?;
        // A kernel that cannot be loaded must fail the call before anything is written.
        [search.or(substitute), log_softmax]
            .into_iter()
            .flatten()
            .try_for_each(|step| step.load_kernels(gpu))?;
        gpu.prepare_kernel(Self::SORTED_KERNEL)?;
        let mut scratch = launch.bind_workspace(&mut workspace)?;
        let sorting =
            search.is_none().then(|| self.sorted_path_steps(gpu, shape, &mut scratch)).transpose()?;
        let (marks, [candidate_logits, candidate_columns]) =
            sorting.as_ref().map_or((None, [0; 2]), |sorting| (sorting.id_mask, sorting.output_addresses));
        let ids = match &self.ids.column_ids {
            Some(ids) => ids.lower(&mut launch, [rows, length])?,
            None => DeviceIdTable::ABSENT,
        };
        let given = launch.bind_mask(&self.input.mask, [rows, length])?;
        let [survivors, probabilities] = match &mut self.survivors {
            Some(SurvivorOutputs { tokens, probabilities }) => [
                launch.bind_output(BufferName::Survivors, tokens, rows * max_k)?.address,
                launch.bind_output(BufferName::Probabilities, probabilities, rows * max_k)?.address,
            ],
            None => [0; 2],
        };
        let (k, [temperature, min_p, top_p]) = self.filters.lower(&mut launch, rows)?;
        let unmasked = lower_logit_rows(&whole_rows, [rows, length], &mut launch)?;
        let needs_vocabulary = self.filters.needs_vocabulary_weight();
        let for_candidates = (max_k as u32).next_multiple_of(32).clamp(32, SamplingParams::MAX_THREADS);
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
            logit_rows: with_mask(unmasked, marks.map_or(given, |marks| marks.to_eligibility())),
            k,
            seed: self.seed.lower(&mut launch, BufferName::Seeds, rows, u64::from)?,
            position: self.position.lower(&mut launch, BufferName::Positions, rows, u64::from)?,
            temperature,
            min_p,
            top_p,
            max_k: max_k as u32,
            pitch: max_k as u32,
            threads: if needs_vocabulary { SamplingParams::MAX_THREADS } else { for_candidates },
            is_bf16: (K::TYPE == KeyType::BF16).into(),
            is_top_p_over_vocabulary: needs_vocabulary.into(),
            first_id: self.ids.offset as u32,
            passed_logit,
        };
        launch.finish_binding(&scratch)?;
        if let Some(marks) = marks {
            launch.set_kernel(id_mask_kernel::<K>())?;
            // SAFETY: `validate` has found the ids and the mask long enough.
            unsafe { marks.enqueue_build(&launch, ids, given) }?;
            launch.set_kernel(Self::SORTED_KERNEL)?;
        }
        if let Some(SortedPathSteps { selection, .. }) = sorting {
            // SAFETY: the caller's promise. The launch whose workspace the selection uses has begun.
            match unsafe { gpu.enqueue_selection(selection, &SELECTION_SPEC, lifetimes) } {
                Err(Error::NotPrepared) if let Some(substitute) = substitute => {
                    launch.set_kernel(substitute.kernel)?;
                    search = Some(substitute);
                }
                selected => selected?,
            }
        }
        match search {
            // SAFETY: `validate` has found all buffers long enough, and `search` the mask.
            Some(search) => unsafe { search.launch(&launch, params) }?,
            None => {
                // SAFETY: a block for each row, behind the selection of its candidates. `validate` has found
                // all buffers long enough, and the selection the mask.
                unsafe {
                    launch.launch(rows as u32, [params.threads, SamplingParams::REDUCTION_BYTES], &params)
                }?
            }
        }
        if let Some(sum) = log_softmax {
            launch.set_kernel(sum.kernel)?;
            let params = LogSoftmaxParams {
                logit_rows: unmasked,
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
                passed_logit: passed_logit,
                is_bf16: params.is_bf16,
                reserved: 0,
            };
            // SAFETY: as above, behind the draw.
            unsafe { sum.launch(&launch, params) }?;
        }
        Ok(())
    }
}

impl FilterSettings<'_, DeviceMemory> {
    /// The filters for which a team might bisect a row of `K` with this `length`, and up to `max_k` candidates.
    pub(super) fn bisected_filters<K: Logit>(&self, length: usize, max_k: usize) -> BisectedFilters {
        let may_have_top_k = max_k < length || !matches!(self.k.source, ArgSource::Immediate(_));
        // The only candidate is the best, which takes no bisection.
        let has_choice = max_k > 1;
        BisectedFilters {
            has_top_k: has_choice && may_have_top_k,
            has_top_p: has_choice && self.may_have_top_p(),
            has_many_ties: size_of::<K>() < size_of::<f32>(),
        }
    }

    /// `k`, and temperature, min-p and top-p.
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
    fn lower<'s>(
        &'s self,
        launch: &mut KernelLaunch<'s>,
        name: BufferName,
        rows: usize,
        bits: fn(T) -> u64,
    ) -> Result<RowParameter, Error> {
        let (view, count, stride_bytes) = match &self.0 {
            ParameterSource::Immediate(value) => {
                return Ok(RowParameter { address: 0, stride_bytes: 0, immediate_bits: bits(*value) });
            }
            ParameterSource::Shared(view) => (view, 1, 0),
            ParameterSource::PerRow(view) => (view, rows, size_of::<T>() as u64),
        };
        Ok(RowParameter { address: launch.bind_input(name, view, count)?, stride_bytes, immediate_bits: 0 })
    }
}
