//! Token sampling from the logits of a language model, with temperature, top-k, min-p and top-p.
//!
//! [`sample`] picks one token for each row of logits:
//!
//! ```
//! use cluster_topk::prelude::*;
//! use cluster_topk::sampling::{Draw, sample};
//! use std::assert_matches;
//!
//! let logits = [1.0f32, 4.0, 3.9, 0.5, /**/ 2.0, 0.1, 0.3, 2.1];
//! let mut tokens = [0; 2];
//! let draw = Draw { seed: DeferredSequence::new(&[17, 4]), position: 0 };
//! sample(Segments::rows(&logits, 2, 4), 3, draw, &mut tokens)
//!     .temperature(DeferredSequence::new(&[0.8, 0.0])) // the second row is greedy
//!     .top_p(0.9)
//!     .run(&Env::cpu())?;
//! assert_matches!(tokens, [1 | 2, 3]);
//! # Ok::<(), cluster_topk::Error>(())
//! ```
//!
//! Use [`sample_all`] to sample without top-k. [`filter_logits`] applies the same filters but does not
//! sample, for programs that have their own sampler. [`log_softmax_topk`] returns the most likely tokens with
//! their log-probabilities.
//!
//! Penalties and logit bias are not built in. Apply them to the logits before the call.
//!
//! # How a token is chosen
//!
//! Each row goes through these steps:
//!
//! 1. Tokens that the [`mask`](Sampling::mask) excludes, and tokens whose logit is −∞ or NaN, are removed. If
//!    no token is left, the result is −1.
//! 2. Top-k keeps the `k` largest logits, and ties go to the smaller index. These tokens are the
//!    *candidates*. With [`sample_all`], every remaining token is a candidate.
//! 3. The logits of the candidates are divided by the [`temperature`](Sampling::temperature), and a softmax
//!    turns them into probabilities. If any logits are +∞, they share all the probability equally.
//! 4. [`min_p`](Sampling::min_p) and then [`top_p`](Sampling::top_p) remove the least likely candidates. The
//!    tokens that remain are the *survivors*, and they always include the most likely token. By default,
//!    top-p uses the probabilities renormalised after top-k and min-p. You can
//!    [apply it to the whole vocabulary](Sampling::top_p_among) instead.
//! 5. One survivor is sampled according to its probability.
//!
//! The last step uses Gumbel-max sampling in the form of an exponential race. Each token gets an
//! exponentially distributed random number, and the survivor with the largest ratio of probability to random
//! number wins.
//!
//! There are two small deviations from the exact distribution. A token that is less than 2^−61 times as
//! likely as the most likely token is never sampled. And because no two tokens of a row get the same random
//! bits, the probability mass of the unlikely tokens is raised by about `length` / 2^33.
//!
//! # Reproducibility
//!
//! Given the same logits, seed and position, every engine returns the same token.
//!
//! The random number of a token depends only on the row's [`Draw`] and on the token's index, or on
//! [its id](Sampling::ids) if you provide ids. Changing a filter therefore does not change the result, unless
//! the change removes the winning token or lets in one that beats it. Small rounding differences in the
//! logits, such as those between batch sizes, rarely change the result.
//!
//! # Sorting or searching
//!
//! The engine has two ways to find the survivors. It can select and sort the candidates, or it can search the
//! whole row in a few passes without sorting. Both ways give the same token, and the engine chooses the
//! faster one. It sorts when there are few candidates, and searches when there are more than 4,096 or when
//! they make up a large part of the row. A GPU also searches when top-p applies to the whole vocabulary.
//!
//! A GPU needs a [`workspace`](Sampling::workspace) to sort, and falls back to searching if the workspace is
//! missing or too small. A call with [`survivors`](Sampling::survivors) always sorts, on every engine, and so
//! requires a workspace on a GPU.

// `host` and `device` run a `Sampling` call, and `filtering` and `log_softmax` are the other two calls.
// `filter_settings`, `parameter` and `ids` hold and validate the arguments. `top_tokens` selects the
// candidates in host memory.
#[cfg(feature = "gpu")]
mod device;
mod filter_settings;
mod filtering;
mod host;
mod ids;
mod log_softmax;
mod parameter;
mod top_tokens;

pub use filtering::{Filtering, filter_logits, filter_logits_in_place};
pub use log_softmax::{LogSoftmaxTopK, log_softmax_topk};
pub use parameter::{IntoParameter, Parameter};

use crate::args::{Argument, KArg};
use crate::call::{Call, EnvSpec};
use crate::entry::max_keys_and_indices;
use crate::env::BackendOverride;
use crate::error::{BufferName, Error};
use crate::ids::IdRows;
use crate::key::NanOrder;
use crate::logit::Logit;
use crate::memory::{Input, Memory, Output};
use crate::request::Request;
use crate::requirement::Contract;
use crate::rows::{check_mask_size, checked_dimensions};
use crate::segments::{IntoSegments, Segments, WholeBuffer};
use crate::table::{DeclaredLengths, Mask};
use crate::validate::check_buffer_len;
use filter_settings::FilterSettings;
use ids::TokenIds;

/// The contract and backend of every selection in this module. Under a weaker contract, the order of equal
/// logits would depend on the engine and the batch, and so would the sampled token.
const SELECTION_SPEC: EnvSpec = EnvSpec { contract: Contract::DEFAULT, backend: BackendOverride::Automatic };

/// The largest number of candidates per row that an engine sorts when it could
/// [search](self#sorting-or-searching) instead. A single thread block can sort this many.
const MAX_SORTED_CANDIDATES: usize = 4096;

/// The seed and position that determine the random numbers of a row.
///
/// Each field is a `u64` for all rows, or is [read from a buffer](IntoParameter). The random number generator
/// is Philox4x32-10.
///
/// If you pass one seed per row as a [`DeferredSequence`](crate::args::DeferredSequence), a row gets the same
/// token wherever it is in the batch.
///
/// A scalar seed is combined with the row index, so that each row gets its own random stream. The first row
/// gets the same token as it would on its own. The streams of the other rows are independent of each other,
/// of the first row, and of all other seeds.
///
/// ```
/// use cluster_topk::prelude::*;
/// use cluster_topk::sampling::{Draw, sample_all};
///
/// let (logits, mut tokens) = ([0.0f32; 1000], [0; 3]);
/// let three_times = Segments::rows(&logits, 3, 1000).pitch(0);
/// sample_all(three_times, Draw { seed: 7, position: 3 }, &mut tokens).run(&Env::cpu())?;
/// assert!(tokens[0] != tokens[1] && tokens[1] != tokens[2]);
/// # Ok::<(), cluster_topk::Error>(())
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Draw<S, P> {
    /// One seed for the whole batch, or one seed per row.
    pub seed: S,
    /// The position of the token in its sequence, or any other counter that changes at each sampling step.
    ///
    /// Two similar models that sample with the same per-row seeds and the same positions usually pick the
    /// same token. Speculative decoding can use this, and accept a draft token if it equals the target
    /// model's token. A scalar seed does not work for this purpose, because it is combined with the row
    /// index.
    ///
    /// Verification by rejection sampling accepts somewhat more drafts. It assumes independent samples, so
    /// use different positions for the two models in that case.
    pub position: P,
}

/// The set of tokens over which probabilities are normalised.
///
/// This applies to the [log-probability of the sampled token](Sampling::log_probabilities) and to
/// [top-p](Sampling::top_p_among).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Among {
    /// The tokens that remain after filtering.
    ///
    /// For top-p, these are the tokens that top-k and min-p keep. For a log-probability, this is the
    /// distribution that the token was sampled from, after the mask, the temperature and all filters. A
    /// greedy row therefore has the log-probability 0.
    Survivors,
    /// All tokens of the row, regardless of the filters. With [`ids`](Sampling::ids), these are only the
    /// columns that you pass, not the model's whole vocabulary.
    ///
    /// For top-p, the mask and the temperature still apply. A log-probability comes from the softmax of the
    /// raw logits, without mask or temperature. It is as accurate as the result of [`log_softmax_topk`], and
    /// costs one extra pass over the row, or two with a mask or ids. It is NaN if any of the raw logits is NaN.
    Vocabulary,
}

/// Samples one token from the `k` most likely tokens of each row of `logits`.
///
/// See the [module documentation](self) for an example and the exact rules.
///
/// `logits` is either a batch of [rows](Segments::rows) of equal length, with any pitch, or a buffer that
/// holds a single row. `k` can take any of the forms in [`args`](crate::args).
///
/// # Disabling top-k
///
/// A `k` outside the range from 1 to the row length disables top-k. This covers the values that inference
/// servers use for that purpose: 0, −1 and the largest integer. If `k` is read from a buffer, its bounds
/// decide whether top-k can be disabled:
///
/// * If the bounds include 0, as `0..=50` does, any row may disable top-k, and the upper bound is ignored.
/// * Bounds that start at 1, such as `1..=50`, promise that every row uses top-k, which is faster on a GPU. A
///   `k` outside the bounds returns [`Error::OutOfBounds`] in host memory. In device memory, a `k` that is
///   not between 1 and the upper bound is replaced by the upper bound.
pub fn sample<'i, 'o, G: IntoSegments<'i, Key: Logit>>(
    logits: G,
    k: impl KArg<'i, G::Memory>,
    draw: Draw<impl IntoParameter<'i, u64, G::Memory>, impl IntoParameter<'i, u64, G::Memory>>,
    tokens_out: impl Output<'o, Elem = i32, Memory = G::Memory>,
) -> Sampling<'i, 'o, G::Key, G::Memory> {
    Sampling {
        input: MaskedLogits { logits: logits.into_segments().erase_static_bound(), mask: None },
        ids: TokenIds { column_ids: None, offset: 0 },
        filters: FilterSettings::from_top_k(k.lower()),
        seed: draw.seed.into_parameter(),
        position: draw.position.into_parameter(),
        tokens: tokens_out.into_view_mut(),
        survivors: None,
        log_probabilities: None,
        workspace: None,
    }
}

/// Samples one token from each row of `logits`, like [`sample`] but without top-k.
///
/// ```
/// use cluster_topk::prelude::*;
/// use cluster_topk::sampling::{Among, Draw, sample_all};
///
/// let (logits, mut token, mut log_probability) = (vec![0.0f32; 50_000], [0], [0.0]);
/// sample_all(&logits, Draw { seed: 1, position: 0 }, &mut token)
///     .top_p(0.01) // of equal logits the first 500
///     .log_probabilities(Among::Survivors, &mut log_probability)
///     .run(&Env::cpu())?;
/// assert!(token[0] < 500 && (log_probability[0] + 500f32.ln()).abs() < 1e-5);
/// # Ok::<(), cluster_topk::Error>(())
/// ```
pub fn sample_all<'i, 'o, G: IntoSegments<'i, Key: Logit>>(
    logits: G,
    draw: Draw<impl IntoParameter<'i, u64, G::Memory>, impl IntoParameter<'i, u64, G::Memory>>,
    tokens_out: impl Output<'o, Elem = i32, Memory = G::Memory>,
) -> Sampling<'i, 'o, G::Key, G::Memory> {
    // A `k` of 0 disables top-k.
    sample(logits, 0, draw, tokens_out)
}

/// A sampling call that is ready to `run`. Returned by [`sample`] and [`sample_all`].
///
/// Sampling ignores the environment's contract, target architectures and backend. To get new tokens from each
/// launch of a CUDA graph, keep the positions in a buffer and increment them between launches.
///
/// If the call sorts its candidates, its plan describes their selection. Otherwise the plan describes the
/// search kernel on a GPU, or the selection of the most likely token in host memory.
///
/// # Invalid parameters
///
/// A parameter outside its range returns [`Error::BadParameter`] if the host can read it. Parameters in
/// device memory cannot be checked, and are handled as follows:
///
/// * A negative or NaN temperature is treated as 0.
/// * A NaN for min-p or top-p disables that filter.
/// * A min-p above 1 keeps a single token.
/// * Any other invalid value is clamped to the valid range.
#[must_use = "nothing is drawn before `run`"]
pub struct Sampling<'i, 'o, K: Logit, M: Memory> {
    input: MaskedLogits<'i, K, M>,
    ids: TokenIds<'i, M>,
    seed: Parameter<'i, u64, M>,
    position: Parameter<'i, u64, M>,
    filters: FilterSettings<'i, M>,
    tokens: M::ViewMut<'o, i32>,
    survivors: Option<SurvivorOutputs<'o, M>>,
    log_probabilities: Option<(Among, M::ViewMut<'o, f32>)>,
    workspace: Option<M::ViewMut<'o, u8>>,
}

/// The dimensions of a validated sampling call.
#[derive(Clone, Copy)]
struct SamplingShape {
    rows: usize,
    length: usize,
    /// The largest number of candidates that a row can have.
    max_k: usize,
}

/// The rows of logits and their optional mask.
#[derive(Clone, Copy)]
struct MaskedLogits<'i, K: Logit, M: Memory> {
    logits: Segments<'i, K, M, WholeBuffer>,
    mask: Option<Mask<'i, M>>,
}

/// The buffers that [`Sampling::survivors`] provides.
struct SurvivorOutputs<'o, M: Memory> {
    tokens: M::ViewMut<'o, i32>,
    probabilities: M::ViewMut<'o, f32>,
}

impl<'i, 'o, K: Logit, M: Memory> Sampling<'i, 'o, K, M> {
    /// Allows only the tokens whose bit is set in `mask`, as in constrained decoding.
    ///
    /// The bits refer to the columns of `logits`, even if you provide [`ids`](Self::ids).
    pub fn mask(mut self, mask: Mask<'i, M>) -> Self {
        self.input.mask = Some(mask);
        self
    }

    /// Assigns a token id to each column of `logits`, using the same list for all rows.
    ///
    /// Use this when the logits cover only part of the vocabulary, such as the results of an earlier top-k.
    /// The id of a token determines its random number, and the call writes ids instead of column indices,
    /// including for the [survivors](Self::survivors). A mask still refers to columns, not to ids, and ties
    /// between equal logits still go to the smaller column.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// use cluster_topk::sampling::{Draw, sample, sample_all};
    ///
    /// let (logits, draw) = ([1.0f32, 4.0, 3.9, 0.5, 3.8], Draw { seed: 3, position: 0 });
    /// let (mut of_row, mut of_best) = ([0], [0]);
    /// sample(&logits, 3, draw, &mut of_row).run(&Env::cpu())?;
    /// sample_all(&[4.0f32, 3.9, 3.8], draw, &mut of_best).ids(&[1, 2, 4]).run(&Env::cpu())?;
    /// assert_eq!(of_row, of_best);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// The ids of a row should be distinct, and must be between 0 and 2^31 − 2. The id −1 marks an empty
    /// column, whose logit is ignored. Any other id returns [`Error::OutOfBounds`] in host memory, and wraps
    /// around in device memory. Passing ids does not force a sort, and does not require a workspace.
    ///
    /// # Sampling from top-k results
    ///
    /// Sampling from the top `k` of a row, as returned by a selection or a [merge](crate::merging), gives
    /// exactly the same token as sampling from the whole row with that `k`. For this to hold, select with
    /// [`NanOrder::Last`] and the default contract, and merge the shards in vocabulary order.
    ///
    /// The exception is [`Among::Vocabulary`]. With ids, "vocabulary" means only the columns that you pass,
    /// so top-p and log-probabilities over the vocabulary differ from those of the whole row.
    pub fn ids(self, ids: impl Input<'i, Elem = i64, Memory = M>) -> Self {
        self.id_rows(ids, 0)
    }

    /// Assigns separate token ids to each row: the id of column `j` is `ids[row × pitch + j]`.
    ///
    /// In all other respects this works like [`ids`](Self::ids).
    pub fn id_rows(mut self, ids: impl Input<'i, Elem = i64, Memory = M>, pitch: usize) -> Self {
        self.ids.column_ids = Some(IdRows { ids: ids.into_view(), pitch });
        self
    }

    /// Adds `offset` to every token id, for logits that are one shard of a vocabulary.
    ///
    /// Without [`ids`](Self::ids), the id of a token is its column index. No id may exceed 2^31 − 2 after the
    /// offset is added. The offset needs no extra buffer or launch, but its cost on a GPU has not been
    /// measured.
    ///
    /// If you use no filters, you can sample from each shard, and then sample among the shards' winners with
    /// their logits and ids. This gives the same token as sampling from the whole row, unless two tokens are
    /// so close in the race that rounding decides between them.
    pub fn id_offset(mut self, offset: usize) -> Self {
        self.ids.offset = offset;
        self
    }

    /// Sets the temperature, by which the logits are divided. It ranges from 0 to +∞, and defaults to 1.
    ///
    /// A temperature of 0 means greedy decoding: the most likely token is the only survivor. A temperature of
    /// +∞ makes all candidates equally likely, unless some logits are +∞. Even then, the filters rank the
    /// candidates by their logits.
    pub fn temperature(self, temperature: impl IntoParameter<'i, f32, M>) -> Self {
        Self { filters: FilterSettings { temperature: temperature.into_parameter(), ..self.filters }, ..self }
    }

    /// Removes candidates whose probability is less than `min_p` times that of the most likely token.
    ///
    /// `min_p` ranges from 0 to 1. The default is 0, which removes nothing.
    pub fn min_p(self, min_p: impl IntoParameter<'i, f32, M>) -> Self {
        Self { filters: FilterSettings { min_p: min_p.into_parameter(), ..self.filters }, ..self }
    }

    /// Keeps the smallest set of most likely candidates whose cumulative probability reaches `top_p`.
    ///
    /// This is also known as nucleus sampling. `top_p` ranges from 0 to 1. The default is 1, which removes
    /// nothing. The probabilities are renormalised after top-k and min-p, unless you change that with
    /// [`top_p_among`](Self::top_p_among).
    ///
    /// To allow for rounding, the comparison has a relative slack of 2^−21: a cumulative probability that
    /// falls short of `top_p` by less than `top_p` × 2^−21 counts as reaching it. For example, a `top_p` of
    /// 0.8 keeps exactly four of five equal logits.
    pub fn top_p(self, top_p: impl IntoParameter<'i, f32, M>) -> Self {
        Self { filters: FilterSettings { top_p: top_p.into_parameter(), ..self.filters }, ..self }
    }

    /// Chooses the distribution to which top-p applies.
    ///
    /// The default is [`Survivors`](Among::Survivors), the renormalised distribution after top-k and min-p.
    ///
    /// With [`Vocabulary`](Among::Vocabulary), top-p applies to all tokens that the mask allows, at the row's
    /// temperature, as in SGLang. A token then survives only if top-k, min-p and top-p would each keep it on
    /// their own. This is equivalent to calling [`filter_logits`] with only top-p, and then sampling with the
    /// other filters.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// use cluster_topk::sampling::{Among, Draw, sample};
    ///
    /// let (logits, draw) = ([0.0f32; 10], Draw { seed: 1, position: 0 });
    /// let (mut token, mut survivors, mut probabilities) = ([0], [0; 4], [0.0; 4]);
    /// // 0.3 of the four candidates takes two tokens, and 0.3 of all ten takes three.
    /// for (among, kept) in [(Among::Survivors, [0, 1, -1, -1]), (Among::Vocabulary, [0, 1, 2, -1])] {
    ///     let sampling = sample(&logits, 4, draw, &mut token).top_p(0.3).top_p_among(among);
    ///     sampling.survivors(&mut survivors, &mut probabilities).run(&Env::cpu())?;
    ///     assert_eq!(survivors, kept);
    /// }
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    pub fn top_p_among(self, among: Among) -> Self {
        Self { filters: FilterSettings { top_p_among: among, ..self.filters }, ..self }
    }

    /// Also writes the tokens that survive the filters, most likely first, and their final probabilities.
    ///
    /// Each output row has as many elements as the upper bound of `k`, or as the row length if top-k
    /// [can be disabled](sample). Unused elements are set to −1 and 0.
    ///
    /// This option makes the engine sort all candidates, which is slow for a whole vocabulary.
    pub fn survivors(
        self,
        tokens_out: impl Output<'o, Elem = i32, Memory = M>,
        probabilities_out: impl Output<'o, Elem = f32, Memory = M>,
    ) -> Self {
        let (tokens, probabilities) = (tokens_out.into_view_mut(), probabilities_out.into_view_mut());
        Self { survivors: Some(SurvivorOutputs { tokens, probabilities }), ..self }
    }

    /// Also writes the natural log-probability of each sampled token.
    ///
    /// `among` chooses the distribution. A row that returns the token −1 gets −∞, except that a row with a
    /// NaN always gets NaN with [`Among::Vocabulary`].
    pub fn log_probabilities(self, among: Among, out: impl Output<'o, Elem = f32, Memory = M>) -> Self {
        Self { log_probabilities: Some((among, out.into_view_mut())), ..self }
    }

    /// Provides scratch memory, like [`Request::workspace`](crate::Request::workspace). Calls on host memory
    /// need none.
    pub fn workspace(self, bytes: impl Output<'o, Elem = u8, Memory = M>) -> Self {
        Self { workspace: Some(bytes.into_view_mut()), ..self }
    }

    /// Returns whether the candidates must be sorted. That is so if the caller has asked for the survivors,
    /// because a [search](self#sorting-or-searching) cannot list them.
    const fn must_sort(&self) -> bool {
        self.survivors.is_some()
    }

    /// Returns whether the call writes log-probabilities over the whole vocabulary.
    const fn needs_log_softmax(&self) -> bool {
        matches!(self.log_probabilities, Some((Among::Vocabulary, _)))
    }

    /// Runs the checks that read no buffer, and therefore apply to both host and device memory. The element
    /// stride is checked later, by the selection or when a GPU's search is planned. So is the mask of a call
    /// without ids.
    fn validate(&self) -> Result<SamplingShape, Error> {
        let [rows, length] = checked_dimensions(self.input.logits)?;
        let max_k = self.filters.checked_max_k([rows, length])?;
        self.ids.validate([rows, length])?;
        if self.ids.column_ids.is_some() {
            // With ids, the selection may get an `IdMask` instead of the caller's mask, to exclude the empty
            // columns (id −1) as well. The caller's mask must therefore be checked here.
            check_mask_size(self.input.mask, rows, DeclaredLengths::Exactly(length))?;
        }
        self.seed.check_buffer_len(BufferName::Seeds, rows)?;
        self.position.check_buffer_len(BufferName::Positions, rows)?;
        check_buffer_len(BufferName::Tokens, rows as u128, M::view_mut_len::<i32>(&self.tokens))?;
        if let Some(SurvivorOutputs { tokens, probabilities }) = &self.survivors {
            let survivors_len = rows as u128 * max_k as u128;
            check_buffer_len(BufferName::Survivors, survivors_len, M::view_mut_len::<i32>(tokens))?;
            check_buffer_len(
                BufferName::Probabilities,
                survivors_len,
                M::view_mut_len::<f32>(probabilities),
            )?;
        }
        if let Some((_, out)) = &self.log_probabilities {
            check_buffer_len(BufferName::LogProbabilities, rows as u128, M::view_mut_len::<f32>(out))?;
        }
        Ok(SamplingShape { rows, length, max_k })
    }
}

impl<'i, K: Logit, M: Memory> MaskedLogits<'i, K, M> {
    /// Builds the selection of the `k` largest logits of each row. It writes their column indices, not their
    /// ids, to `tokens`. NaNs rank last, so every token that can be sampled comes before those that cannot.
    fn selection_call<'o>(
        self,
        k: usize,
        logits: impl Output<'o, Elem = K, Memory = M>,
        tokens: impl Output<'o, Elem = i32, Memory = M>,
    ) -> Call<'i, 'o, K, M> {
        let request = max_keys_and_indices(self.logits, k, logits, tokens);
        self.masked_call(request.nan_order(NanOrder::Last).fill_with(K::NEG_INFINITY_LOGIT, -1))
    }

    /// Applies the mask, if there is one, to `request`, and returns its call.
    fn masked_call<'o, S: Argument<'i, M>, O>(
        self,
        request: Request<'i, 'o, K, M, S, O>,
    ) -> Call<'i, 'o, K, M> {
        match self.mask {
            Some(mask) => request.mask(mask).call,
            None => request.call,
        }
    }
}

impl<K: Logit, M: Memory> core::fmt::Debug for Sampling<'_, '_, K, M> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let mut out = f.debug_struct("Sampling");
        out.field("logits", &self.input.logits);
        self.filters.add_debug_fields(&mut out);
        out.finish_non_exhaustive()
    }
}
