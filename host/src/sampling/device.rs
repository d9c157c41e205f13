//! Sampling from logits in device memory: a selection into the workspace and a kernel that draws, or one
//! kernel that searches whole rows.
#![allow(unsafe_code, reason = "a launch is unsafe, and nothing can check what becomes of a graph")]

use super::log_softmax::summation;
use super::parameter::Place;
use super::{Candidates, MOST_SORTED, Parameter, Rule, SPEC, Sampling, Shape, Survivors};
use crate::args::Source;
use crate::call::{Call, Form};
use crate::composite::Outline;
use crate::env::Env;
use crate::error::{BufferName, Error};
use crate::gpu::{
    Beside, Bisects, DeviceMemory, DeviceView, Gpu, Lifetimes, Part, Scratch, Search, SearchKernels,
};
use crate::ids::{IdTable, Marks, mark_kernel};
use crate::job::job;
use crate::key::{Direction, KeyType};
use crate::logit::Logit;
use crate::memory::Memory;
use crate::plan::{EnginePlan, GpuPlan, Plan};
use crate::rows::{Rows, mask_covers};
use crate::table::Stated;
use crate::validate::row_elements;
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::params::{
    Eligibility, LogSoftmaxParams, LogitRows, PassedLogit, RowParameter, SamplingParams, ScalarSource,
    TableRows,
};
use cluster_topk_abi::plan::KernelName;

/// What comes before a draw from sorted candidates, on parts of the workspace.
struct Sorting<'i, K: Logit> {
    marks: Option<Marks<Part<u32>>>,
    selection: Call<'i, 'static, K, DeviceMemory>,
    /// The addresses of its logits and columns.
    outputs: [u64; 2],
}

/// Where a kernel finds rows that [`dimensions`](crate::rows::dimensions) has checked, without a mask.
pub(super) fn vocabulary<'s, K: Logit>(
    (logits, form, stride): &'s (DeviceView<'_, K>, Form<'_, DeviceMemory>, usize),
    [rows, length]: [usize; 2],
    launch: &mut Beside<'s>,
) -> Result<LogitRows, Error> {
    let Form::Rows { pitch, starts, .. } = form else { return Err(Error::NotRows) };
    let (pitch, row_length) = (pitch.unwrap_or(length) as u64, length as u64);
    let elements = match starts {
        Some(_) => DeviceMemory::view_len(logits),
        None => row_elements(rows as u64, pitch, row_length, *stride) as usize,
    };
    let row_starts = match starts {
        Some(starts) => launch.sequence(BufferName::Starts, starts, rows)?,
        None => ScalarSource::immediate(0),
    };
    Ok(LogitRows {
        address: launch.read(BufferName::Keys, logits, elements)?,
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
pub(super) const fn masked(vocabulary: LogitRows, eligible: Eligibility) -> LogitRows {
    let mask = if eligible.rows.count > 0 { eligible.mask } else { 0 };
    LogitRows { mask, mask_rows: eligible.rows, ..vocabulary }
}

/// The plan of a job that searches whole rows, with the bound of `k` and the pitch of its output.
pub(super) fn plan_of_search<K: Logit>(
    of_gpu: GpuPlan,
    [rows, length, max_k, pitch]: [usize; 4],
    reason: &'static str,
) -> Plan {
    Plan {
        contract: SPEC.contract,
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
fn is_faster_unsorted(gpu: &Gpu, Shape { rows, length, max_k }: Shape, bisects: Bisects) -> bool {
    /// Sorting more candidates of a row takes longer than a bisection, however few the rows are.
    const MOST_QUICKLY_SORTED: usize = 768;
    // The steps of a bisection wait for each other, so it takes several microseconds even on an idle GPU. In that
    // time a multiprocessor sorts and draws from so many candidates, of which each row counts for a warp at least.
    let as_long = match bisects {
        Bisects { for_top_k: true, for_top_p: true, .. } => 1024,
        Bisects { for_top_k: true, .. } => 512,
        Bisects { for_top_p: true, .. } => 320,
        _ => 0,
    };
    let is_quickly_sorted = max_k <= MOST_QUICKLY_SORTED
        && rows.max(1) * max_k.max(32) <= as_long * gpu.multiprocessors() as usize;
    (length <= 64 || length <= (5 * max_k).min(MOST_SORTED)) && !is_quickly_sorted
}

job!(
    ['o, K: Logit, R, A, D, B] Sampling<'_, 'o, K, DeviceMemory>: 'o, DeviceMemory, Env<Gpu, R, A, D, B>,
    workspace_bytes, prepare, capture
);

#[allow(clippy::missing_errors_doc, reason = "those of `Job`")]
impl<'i, K: Logit> Sampling<'i, '_, K, DeviceMemory> {
    const SORTED: KernelName = kernel_for!(K::TYPE.width(), "draw", "_sorted");

    fn sorting(&self, gpu: &Gpu, shape: Shape, scratch: &mut Scratch) -> Result<Sorting<'i, K>, Error> {
        let Shape { rows, length, max_k } = shape;
        let has_mask = self.candidates.mask.is_some();
        let ids = self.ids.of_columns.filter(|_| rows > 0 && length > 0);
        let marks = ids.map(|ids| ids.room_for_marks(has_mask, [rows, length], |count| scratch.take(count)));
        let mask = marks.map(|marks| marks.mask()).or(self.candidates.mask);
        let all = rows.saturating_mul(max_k);
        let (logits, columns) = (scratch.take::<K>(all), scratch.take::<i32>(all));
        let selection =
            Candidates { mask, ..self.candidates }.selection(max_k, logits.view_mut(), columns.view_mut());
        let selection = scratch.serve(gpu, selection, &SPEC)?;
        Ok(Sorting { marks, selection, outputs: [logits.address, columns.address] })
    }

    /// The parts of a call that sorts its candidates.
    fn outline(&self, gpu: &Gpu, shape: Shape) -> Result<Outline<'i, K>, Error> {
        let mut scratch = Scratch::NONE;
        let Sorting { marks, selection: first, .. } = self.sorting(gpu, shape, &mut scratch)?;
        let log_softmax = self.log_softmax(gpu, shape);
        let kernels = [marks.map(|_| mark_kernel::<K>()), Some(Self::SORTED), None];
        Ok(Outline {
            spec: SPEC,
            first,
            later: Vec::new(),
            kernels,
            log_softmax,
            workspace_bytes: scratch.used,
        })
    }

    /// Describes what `run` would do, and why. See [`Job::plan`](crate::Job::plan).
    pub fn plan<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<Plan, Error> {
        let (gpu, shape) = (&env.engine, self.checked()?);
        let Some(search) = self.chosen_search(gpu, shape)? else {
            return self.outline(gpu, shape)?.plan(gpu);
        };
        let mut of_gpu = search.describe(gpu);
        if let Some(log_softmax) = self.log_softmax(gpu, shape) {
            log_softmax.add_to(&mut of_gpu);
        }
        if self.preferred_search(gpu, shape)?.is_none() {
            of_gpu.wanted_workspace = Some(self.outline(gpu, shape)?.workspace_bytes as u64);
        }
        let reason = "tokens are drawn where their buffers are";
        Ok(plan_of_search::<K>(of_gpu, [shape.rows, shape.length, shape.max_k, 1], reason))
    }

    /// Returns the size of the workspace in bytes. See [`Job::workspace_bytes`](crate::Job::workspace_bytes).
    ///
    /// A call that sorts its candidates uses one logit plus 4 bytes per candidate, the workspace of the
    /// selection, and room for a mask if it has ids. A call that does not sort uses none.
    pub fn workspace_bytes<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<usize, Error> {
        let (gpu, shape) = (&env.engine, self.checked()?);
        match self.preferred_search(gpu, shape)? {
            Some(_) => Ok(0),
            None => Ok(self.outline(gpu, shape)?.workspace_bytes),
        }
    }

    /// Loads the kernels in advance. See [`Job::prepare`](crate::Job::prepare).
    pub fn prepare<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        let (gpu, shape) = (&env.engine, self.checked()?);
        let sorts = self.preferred_search(gpu, shape)?.is_none();
        // Short rows get both ways, since the `k` of a capture may be given later. So may the workspace.
        let may_do_either = self.may_do_either(shape);
        if sorts || may_do_either {
            self.outline(gpu, shape)?.prepare(gpu)?;
        }
        if may_do_either || self.chosen_search(gpu, shape)?.is_some() {
            self.search(gpu, shape)?.prepare(gpu)?;
        }
        gpu.prepare_kernel(Self::SORTED)?;
        self.log_softmax(gpu, shape).map_or(Ok(()), |sum| sum.prepare(gpu))
    }

    /// Enqueues the work on the stream of `env`. See [`Job::run`](crate::Job::run).
    ///
    /// It returns the same errors as on host memory, as far as the host can detect them. No output is written
    /// in that case.
    pub fn run<R, A, D, B>(self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        // SAFETY: nothing is captured.
        unsafe { self.enqueue(&env.engine, Lifetimes::Ordered) }
    }

    /// Records the call into the CUDA graph that is being captured. See
    /// [`Job::capture`](crate::Job::capture).
    ///
    /// # Safety
    ///
    /// The same conditions apply as for [`Request::capture`](crate::Request::capture).
    pub unsafe fn capture<R, A, D, B>(self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        // SAFETY: the caller's promise.
        unsafe { self.enqueue(&env.engine, Lifetimes::Captured) }
    }

    fn log_softmax(&self, gpu: &Gpu, Shape { rows, length, .. }: Shape) -> Option<Search> {
        self.wants_log_softmax().then(|| summation::<K>(gpu, [rows, length]))
    }

    /// Whether the rows are so short that their number and `k` decide between a sort and a search.
    fn may_do_either(&self, shape: Shape) -> bool {
        !self.must_sort() && shape.length <= MOST_SORTED && !self.rule.needs_vocabulary()
    }

    /// The search of whole rows, unless a call with enough workspace sorts its candidates.
    fn preferred_search(&self, gpu: &Gpu, shape: Shape) -> Result<Option<Search>, Error> {
        // The units of the vocabulary take a pass with a weight for each logit, which is most of a search.
        let prefers_search =
            self.rule.needs_vocabulary() || is_faster_unsorted(gpu, shape, self.bisects(shape));
        let sorts = self.must_sort() || shape.max_k <= MOST_SORTED && !prefers_search;
        (!sorts).then(|| self.search(gpu, shape)).transpose()
    }

    /// The search that the call runs with the workspace that it was given, unless it sorts.
    fn chosen_search(&self, gpu: &Gpu, shape: Shape) -> Result<Option<Search>, Error> {
        let preferred = self.preferred_search(gpu, shape)?;
        if preferred.is_some() || self.must_sort() {
            return Ok(preferred);
        }
        let given = self.workspace.as_ref().map_or(0, DeviceMemory::view_mut_len);
        let mut scratch = Scratch::of_length(Some(given));
        self.sorting(gpu, shape, &mut scratch)?;
        scratch.is_too_small().then(|| self.search(gpu, shape)).transpose()
    }

    /// The search of whole rows. It checks what a selection of the candidates would.
    fn search(&self, gpu: &Gpu, shape: Shape) -> Result<Search, Error> {
        let dimensions @ [rows, length] = Rows::Apart(self.candidates.logits).dimensions()?;
        mask_covers(self.candidates.mask, rows, Stated::Each(length))?;
        let width = K::TYPE.width();
        let kernels = match self.ids.of_columns {
            Some(_) => SearchKernels {
                for_teams: kernel_for!(width, "draw", "_short_ids"),
                for_blocks: kernel_for!(width, "draw", "_unsorted_ids"),
                for_clusters: kernel_for!(width, "draw_cluster", "_unsorted_ids"),
            },
            None => SearchKernels {
                for_teams: kernel_for!(width, "draw", "_short"),
                for_blocks: kernel_for!(width, "draw", "_unsorted"),
                for_clusters: kernel_for!(width, "draw_cluster", "_unsorted"),
            },
        };
        Ok(gpu.search(kernels, dimensions, self.bisects(shape)))
    }

    fn bisects(&self, Shape { length, max_k, .. }: Shape) -> Bisects {
        self.rule.bisects::<K>(length, max_k)
    }

    /// What the draw leaves for the log-softmax behind it.
    const fn handed_over(&self) -> PassedLogit {
        if !self.wants_log_softmax() {
            PassedLogit::None
        } else if self.candidates.mask.is_some() || self.ids.of_columns.is_some() {
            PassedLogit::Sampled
        } else {
            PassedLogit::Best
        }
    }

    /// # Safety
    ///
    /// That of [`Self::capture`], where the lifetimes say so.
    unsafe fn enqueue(mut self, gpu: &Gpu, lifetimes: Lifetimes) -> Result<(), Error> {
        let shape @ Shape { rows, length, max_k, .. } = self.checked()?;
        if rows == 0 {
            return gpu.check_capture(lifetimes);
        }
        let whole_rows = self.candidates.logits.lower();
        let log_softmax = self.log_softmax(gpu, shape);
        let mut search = self.chosen_search(gpu, shape)?;
        // After any first call on short rows, a graph can capture a batch of any size.
        let substitute = self.may_do_either(shape).then(|| self.search(gpu, shape)).transpose()?;
        let (mut workspace, passed_logit) = (self.workspace.take(), self.handed_over());
        let mut launch = gpu.beside(search.map_or(Self::SORTED, |search| search.kernel), lifetimes)?;
        // A kernel that cannot be loaded must fail the call before anything is written.
        [search.or(substitute), log_softmax].into_iter().flatten().try_for_each(|step| step.load(gpu))?;
        gpu.prepare_kernel(Self::SORTED)?;
        let mut scratch = launch.scratch(&mut workspace)?;
        let sorting = search.is_none().then(|| self.sorting(gpu, shape, &mut scratch)).transpose()?;
        let (marks, [candidate_logits, candidate_columns]) =
            sorting.as_ref().map_or((None, [0; 2]), |sorting| (sorting.marks, sorting.outputs));
        let ids = match &self.ids.of_columns {
            Some(ids) => ids.lower(&mut launch, [rows, length])?,
            None => IdTable::ABSENT,
        };
        let given = launch.mask(&self.candidates.mask, [rows, length])?;
        let [survivors, probabilities] = match &mut self.survivors {
            Some(Survivors { tokens, probabilities }) => [
                launch.write(BufferName::Survivors, tokens, rows * max_k)?.address,
                launch.write(BufferName::Probabilities, probabilities, rows * max_k)?.address,
            ],
            None => [0; 2],
        };
        let (k, [temperature, min_p, top_p]) = self.rule.lower(&mut launch, rows)?;
        let unmasked = vocabulary(&whole_rows, [rows, length], &mut launch)?;
        let needs_vocabulary = self.rule.needs_vocabulary();
        let for_candidates = (max_k as u32).next_multiple_of(32).clamp(32, SamplingParams::MAX_THREADS);
        let params = SamplingParams {
            candidate_logits,
            candidate_columns,
            ids: ids.address,
            id_pitch: ids.pitch,
            tokens: launch.write(BufferName::Tokens, &mut self.tokens, rows)?.address,
            survivors,
            probabilities,
            log_probabilities: match &mut self.log_probabilities {
                Some((_, out)) => launch.write(BufferName::LogProbabilities, out, rows)?.address,
                None => 0,
            },
            logit_rows: masked(unmasked, marks.map_or(given, |marks| marks.lowered())),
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
        launch.begin(&scratch)?;
        if let Some(marks) = marks {
            launch.turn_to(mark_kernel::<K>())?;
            // SAFETY: `checked` has found the ids and the mask long enough.
            unsafe { marks.write(&launch, ids, given) }?;
            launch.turn_to(Self::SORTED)?;
        }
        if let Some(Sorting { selection, .. }) = sorting {
            // SAFETY: the caller's promise. The launch whose workspace the selection uses has begun.
            match unsafe { gpu.select(selection, &SPEC, lifetimes) } {
                Err(Error::NotPrepared) if let Some(substitute) = substitute => {
                    launch.turn_to(substitute.kernel)?;
                    search = Some(substitute);
                }
                selected => selected?,
            }
        }
        match search {
            // SAFETY: `checked` has found all buffers long enough, and `search` the mask.
            Some(search) => unsafe { search.launch(&launch, params) }?,
            None => {
                // SAFETY: a block for each row, behind the selection of its candidates. `checked` has found
                // all buffers long enough, and the selection the mask.
                unsafe {
                    launch.launch(rows as u32, [params.threads, SamplingParams::REDUCTION_BYTES], &params)
                }?
            }
        }
        if let Some(sum) = log_softmax {
            launch.turn_to(sum.kernel)?;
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

impl Rule<'_, DeviceMemory> {
    /// The filters for which a team might bisect a row of `K` with this `length`, and up to `max_k` candidates.
    pub(super) fn bisects<K: Logit>(&self, length: usize, max_k: usize) -> Bisects {
        let may_have_top_k = max_k < length || !matches!(self.k.source, Source::Immediate(_));
        // The only candidate is the best, which takes no bisection.
        let has_choice = max_k > 1;
        Bisects {
            for_top_k: has_choice && may_have_top_k,
            for_top_p: has_choice && self.may_have_top_p(),
            has_many_ties: size_of::<K>() < size_of::<f32>(),
        }
    }

    /// `k`, and temperature, min-p and top-p.
    pub(super) fn lower<'s>(
        &'s self,
        launch: &mut Beside<'s>,
        rows: usize,
    ) -> Result<(ScalarSource, [RowParameter; 3]), Error> {
        let floats = [
            self.temperature.lower_float(launch, BufferName::Temperatures, rows)?,
            self.min_p.lower_float(launch, BufferName::MinPs, rows)?,
            self.top_p.lower_float(launch, BufferName::TopPs, rows)?,
        ];
        Ok((launch.number(BufferName::Ks, &self.k, rows)?, floats))
    }
}

impl Parameter<'_, f32, DeviceMemory> {
    pub(super) fn lower_float<'s>(
        &'s self,
        launch: &mut Beside<'s>,
        name: BufferName,
        rows: usize,
    ) -> Result<RowParameter, Error> {
        self.lower(launch, name, rows, |value| value.to_bits().into())
    }
}

impl<T: Copy> Parameter<'_, T, DeviceMemory> {
    fn lower<'s>(
        &'s self,
        launch: &mut Beside<'s>,
        name: BufferName,
        rows: usize,
        bits: fn(T) -> u64,
    ) -> Result<RowParameter, Error> {
        let (view, count, stride_bytes) = match &self.0 {
            Place::Immediate(value) => {
                return Ok(RowParameter { address: 0, stride_bytes: 0, immediate_bits: bits(*value) });
            }
            Place::Shared(view) => (view, 1, 0),
            Place::Rows(view) => (view, rows, size_of::<T>() as u64),
        };
        Ok(RowParameter { address: launch.read(name, view, count)?, stride_bytes, immediate_bits: 0 })
    }
}
