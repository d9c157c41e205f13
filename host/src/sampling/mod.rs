//! From the logits of a language model to one token for each row.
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
//! For each row:
//!
//! 1. Tokens that the [`mask`](Sampling::mask) excludes, and those whose logit is −∞ or a NaN, are left out.
//!    If none is left, the token is −1.
//! 2. The `k` largest logits are the candidates, equal ones by smaller token. For [`sample_all`] all tokens
//!    are.
//! 3. They get probabilities by a softmax of the logits divided by the
//!    [`temperature`](Sampling::temperature). Logits of +∞ share all probability.
//! 4. [`min_p`](Sampling::min_p), then [`top_p`](Sampling::top_p) remove the least likely. The most likely
//!    always survives. Top-p is a share of what is left, or [of the vocabulary](Sampling::top_p_among).
//! 5. One survivor is drawn, by its probability. It is a *race*: each token has a random number, which is
//!    distributed exponentially, and the survivor whose probability divided by that number is largest wins.
//!    One that is less than 2^−61 times as likely as the first never does. No two tokens of a row get the
//!    same random word, which raises the share of the light ones by about `length` / 2^33.
//!
//! A token's number depends only on the row's [`Draw`] and its index, or [its id](Sampling::ids). So a filter that keeps the winner does
//! not change the token, and logits that are rounded differently, as those of another batch size are, seldom
//! do. With equal logits the result is the same on every engine, bit for bit.
//! Penalties and a logit bias are the caller's: apply them to the logits first.
//!
//! [`filter_logits`] stops before the draw, for a program that has its own. [`log_softmax_topk`] gives the
//! most likely tokens with their log-probabilities.
//!
//! # Sorting or searching
//!
//! An engine either selects and sorts a row's candidates, or searches the whole row in a few passes. Both give
//! the same token, and the engine takes the faster way: it sorts few candidates, and searches for more than
//! 4,096, or for a large part of a short row. A call with [`survivors`](Sampling::survivors) always sorts.
//!
//! A GPU sorts in the [`workspace`](Sampling::workspace), and searches if that is missing or too small. So only
//! a call with `survivors` requires one. It also searches if top-p is a share of the vocabulary.

mod best;
#[cfg(feature = "gpu")]
mod device;
mod filtering;
mod host;
mod ids;
mod log_softmax;
mod parameter;
mod rule;

pub use filtering::{Filtering, filter_logits, filter_logits_in_place};
pub use log_softmax::{LogSoftmaxTopK, log_softmax_topk};
pub use parameter::{IntoParameter, Parameter};

use crate::args::{Argument, KArg};
use crate::call::{Call, Spec};
use crate::entry::max_keys_and_indices;
use crate::env::BackendOverride;
use crate::error::{BufferName, Error};
use crate::ids::IdRows;
use crate::key::NanOrder;
use crate::logit::Logit;
use crate::memory::{Input, Memory, Output};
use crate::request::Request;
use crate::requirement::Contract;
use crate::rows::{dimensions, mask_covers};
use crate::segments::{IntoSegments, Segments, WholeBuffer};
use crate::table::{Mask, Stated};
use crate::validate::long_enough;
use ids::Ids;
use rule::Rule;

/// Under a weaker contract the order of equal logits, and so the token, would depend on the engine and the
/// batch.
const SPEC: Spec = Spec { contract: Contract::DEFAULT, backend: BackendOverride::Automatic };

/// The most candidates that are sorted without need. One block sorts so many.
const MOST_SORTED: usize = 4096;

/// What the random numbers of a row are computed from, by the generator Philox4x32-10. Each is a `u64`, or
/// [deferred](IntoParameter).
///
/// With a [`DeferredSequence`](crate::args::DeferredSequence) of seeds each row draws with its own, and so
/// gets the same token at any place of a batch. One seed for several rows is the batch's. The first row then
/// draws as it would alone, and the others are independent of it, of each other, and of all other seeds.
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
    /// The seed of the batch, or that of each row's sequence.
    pub seed: S,
    /// The position of the token in its sequence, or any other number that differs from one draw to the
    /// next.
    ///
    /// Two models that draw with the same sequence of seeds and the same positions mostly agree, so
    /// speculative decoding can accept a draft if it equals the target's token. One seed for the batch will not
    /// do, since it also counts the rows. A verification by rejection accepts somewhat more drafts. It assumes
    /// independent draws, and needs different positions for them.
    pub position: P,
}

/// The tokens among which a probability counts: that of a [drawn token](Sampling::log_probabilities), or
/// [top-p](Sampling::top_p_among).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Among {
    /// Those that the filters leave. For top-p these are top-k and min-p. A log-probability is taken from the
    /// distribution that the token is drawn from, after mask, temperature and all filters, so a greedy row
    /// gives 0.
    Survivors,
    /// All tokens, whatever the filters leave. For top-p mask and temperature still apply. A log-probability
    /// is taken from the softmax of the row's logits as they are, without these. It is as accurate as that of
    /// [`log_softmax_topk`], and costs one more pass over the row, or two with a mask or ids.
    Vocabulary,
}

/// Draws a token for each row of `logits` from its `k` most likely ones. The [module](self) has the rules and
/// an example.
///
/// `logits` are [rows](Segments::rows) of one length, at any pitch, or a buffer that is one row. `k` has one
/// of the forms of [`args`](crate::args).
///
/// A `k` that is not from 1 to that length turns top-k off: servers write 0, −1 or the largest integer for
/// that. In a buffer it does so if its bounds admit 0, as `0..=50` and `..=50` do; their upper end then
/// counts for nothing. Bounds from 1 on, such as `1..=50`, promise that every row has a top-k, which makes a
/// GPU faster. A `k` that breaks them is [`Error::OutOfBounds`] in host memory. On a GPU one that is not from
/// 1 to the upper bound means that bound.
pub fn sample<'i, 'o, G: IntoSegments<'i, Key: Logit>>(
    logits: G,
    k: impl KArg<'i, G::Memory>,
    draw: Draw<impl IntoParameter<'i, u64, G::Memory>, impl IntoParameter<'i, u64, G::Memory>>,
    tokens_out: impl Output<'o, Elem = i32, Memory = G::Memory>,
) -> Sampling<'i, 'o, G::Key, G::Memory> {
    Sampling {
        candidates: Candidates { logits: logits.into_segments().unbounded(), mask: None },
        ids: Ids { of_columns: None, offset: 0 },
        rule: Rule::of(k.lower()),
        seed: draw.seed.into_parameter(),
        position: draw.position.into_parameter(),
        tokens: tokens_out.into_view_mut(),
        survivors: None,
        log_probabilities: None,
        workspace: None,
    }
}

/// [`sample`] without top-k: all tokens are candidates.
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
    sample(logits, 0, draw, tokens_out)
}

/// Tokens to be drawn, by `run`. Made by [`sample`] or [`sample_all`].
///
/// The requirement, target architectures and backend of the environment are ignored. The plan is that of the
/// selection of the candidates. Where they are not sorted, it is that of the search on a GPU, and of the
/// selection of the best one in host memory. To get other tokens from each launch of a CUDA graph, keep the
/// positions in a buffer, and advance them.
///
/// A parameter outside its range is [`Error::BadParameter`] if the host can read it. In device memory, a
/// negative or NaN temperature counts as 0, a NaN for min-p or top-p removes nothing, a min-p above 1 leaves
/// one survivor, and other values count as the nearest valid one.
#[must_use = "nothing is drawn before `run`"]
pub struct Sampling<'i, 'o, K: Logit, M: Memory> {
    candidates: Candidates<'i, K, M>,
    ids: Ids<'i, M>,
    seed: Parameter<'i, u64, M>,
    position: Parameter<'i, u64, M>,
    rule: Rule<'i, M>,
    tokens: M::ViewMut<'o, i32>,
    survivors: Option<Survivors<'o, M>>,
    log_probabilities: Option<(Among, M::ViewMut<'o, f32>)>,
    workspace: Option<M::ViewMut<'o, u8>>,
}

/// The numbers of a valid call.
#[derive(Clone, Copy)]
struct Shape {
    rows: usize,
    length: usize,
    max_k: usize,
}

/// What the selection gets.
#[derive(Clone, Copy)]
struct Candidates<'i, K: Logit, M: Memory> {
    logits: Segments<'i, K, M, WholeBuffer>,
    mask: Option<Mask<'i, M>>,
}

struct Survivors<'o, M: Memory> {
    tokens: M::ViewMut<'o, i32>,
    probabilities: M::ViewMut<'o, f32>,
}

impl<'i, 'o, K: Logit, M: Memory> Sampling<'i, 'o, K, M> {
    /// Allows only the tokens whose bit is set.
    pub fn mask(mut self, mask: Mask<'i, M>) -> Self {
        self.candidates.mask = Some(mask);
        self
    }

    /// Gives the columns the ids of their tokens: one list for all rows. An id then decides the token's random
    /// number, and is what the call writes, also among the [survivors](Self::survivors). Equal logits still
    /// go by their column, and so does a mask.
    ///
    /// So a draw from the best `k` of a row, as a selection or a [merge](crate::merging) returns them, equals the
    /// whole row's with that `k`, bit for bit, if NaNs came [last](NanOrder::Last), the requirement was the
    /// default, and the shards were merged in their order. The exceptions are shares of the [vocabulary](Among::Vocabulary),
    /// which is now only these columns.
    ///
    /// The ids of a row should differ. They are from 0 to 2^31 − 2, and −1 marks an empty place, whatever its
    /// logit. Any other is [`Error::OutOfBounds`] in host memory, and wraps around in device memory.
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
    pub fn ids(self, ids: impl Input<'i, Elem = i64, Memory = M>) -> Self {
        self.id_rows(ids, 0)
    }

    /// Gives each row ids of its own: that of its column `j` is element `row × pitch + j`. Otherwise they are as
    /// [`ids`](Self::ids).
    pub fn id_rows(mut self, ids: impl Input<'i, Elem = i64, Memory = M>, pitch: usize) -> Self {
        self.ids.of_columns = Some(IdRows { ids: ids.into_view(), pitch });
        self
    }

    /// Adds a number to the id of each token, which without [`ids`](Self::ids) is its column. It is for a shard
    /// of a vocabulary, and takes no time. No id may then exceed 2^31 − 2.
    ///
    /// Without a filter, a draw among the winners of all shards, with their ids, gives the whole row's token.
    /// Only two scores that lie within rounding of each other may change places.
    pub fn id_offset(mut self, offset: usize) -> Self {
        self.ids.offset = offset;
        self
    }

    /// Divides the logits by a number from 0 to +∞; by default 1. With 0 the row is greedy: its most likely
    /// token is the only survivor. With +∞ all candidates are equally likely, unless some have a logit of +∞;
    /// the filters still take them in the order of their logits.
    pub fn temperature(self, temperature: impl IntoParameter<'i, f32, M>) -> Self {
        Self { rule: Rule { temperature: temperature.into_parameter(), ..self.rule }, ..self }
    }

    /// Removes the candidates that are less than `min_p` times as likely as the first. From 0, the default,
    /// to 1.
    pub fn min_p(self, min_p: impl IntoParameter<'i, f32, M>) -> Self {
        Self { rule: Rule { min_p: min_p.into_parameter(), ..self.rule }, ..self }
    }

    /// Keeps the fewest candidates that have the share `top_p` of the probability which top-k and min-p have
    /// left, or [of all](Self::top_p_among). From 0 to 1, the default.
    ///
    /// A share that misses `top_p` by less than 2^−21 of it has reached it: 0.8 keeps four of five equal
    /// logits.
    pub fn top_p(self, top_p: impl IntoParameter<'i, f32, M>) -> Self {
        Self { rule: Rule { top_p: top_p.into_parameter(), ..self.rule }, ..self }
    }

    /// What top-p is a share of: by default of the [`Survivors`](Among::Survivors) of top-k and min-p.
    ///
    /// With [`Vocabulary`](Among::Vocabulary) it is a share of all tokens that the mask allows, at the row's
    /// temperature, as in SGLang. A token then survives if top-k, min-p and top-p would each keep it on their
    /// own. That gives the tokens of [`filter_logits`] with top-p alone, and then a draw with the other
    /// filters.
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
        Self { rule: Rule { top_p_among: among, ..self.rule }, ..self }
    }

    /// Also writes the survivors, the most likely first, and the probabilities with which they are drawn.
    ///
    /// A row of each output has as many elements as the upper bound of `k`, or as there are logits if
    /// top-k [may be off](sample). Those behind the survivors become −1 and 0. For this all candidates are
    /// sorted, which is slow for a whole vocabulary.
    pub fn survivors(
        self,
        tokens_out: impl Output<'o, Elem = i32, Memory = M>,
        probabilities_out: impl Output<'o, Elem = f32, Memory = M>,
    ) -> Self {
        let (tokens, probabilities) = (tokens_out.into_view_mut(), probabilities_out.into_view_mut());
        Self { survivors: Some(Survivors { tokens, probabilities }), ..self }
    }

    /// Also writes the natural logarithm of each drawn token's probability; −∞ for the token −1.
    pub fn log_probabilities(self, among: Among, out: impl Output<'o, Elem = f32, Memory = M>) -> Self {
        Self { log_probabilities: Some((among, out.into_view_mut())), ..self }
    }

    /// Provides the workspace, as [`Request::workspace`](crate::Request::workspace) does. Buffers in host
    /// memory need none.
    pub fn workspace(self, bytes: impl Output<'o, Elem = u8, Memory = M>) -> Self {
        Self { workspace: Some(bytes.into_view_mut()), ..self }
    }

    /// Only sorted candidates give the survivors.
    const fn must_sort(&self) -> bool {
        self.survivors.is_some()
    }

    const fn wants_log_softmax(&self) -> bool {
        matches!(self.log_probabilities, Some((Among::Vocabulary, _)))
    }

    /// Checks what the host knows in any memory.
    fn checked(&self) -> Result<Shape, Error> {
        let [rows, length] = dimensions(self.candidates.logits)?;
        let max_k = self.rule.checked([rows, length])?;
        self.ids.check([rows, length])?;
        if self.ids.of_columns.is_some() {
            // The selection gets their marks, and so never sees this mask.
            mask_covers(self.candidates.mask, rows, Stated::Each(length))?;
        }
        self.seed.covers(BufferName::Seeds, rows)?;
        self.position.covers(BufferName::Positions, rows)?;
        long_enough(BufferName::Tokens, rows as u128, M::view_mut_len::<i32>(&self.tokens))?;
        if let Some(Survivors { tokens, probabilities }) = &self.survivors {
            let all = rows as u128 * max_k as u128;
            long_enough(BufferName::Survivors, all, M::view_mut_len::<i32>(tokens))?;
            long_enough(BufferName::Probabilities, all, M::view_mut_len::<f32>(probabilities))?;
        }
        if let Some((_, out)) = &self.log_probabilities {
            long_enough(BufferName::LogProbabilities, rows as u128, M::view_mut_len::<f32>(out))?;
        }
        Ok(Shape { rows, length, max_k })
    }
}

impl<'i, K: Logit, M: Memory> Candidates<'i, K, M> {
    /// The selection of `k` items from each row. Whatever cannot be drawn comes behind all that can.
    fn selection<'o>(
        self,
        k: usize,
        logits: impl Output<'o, Elem = K, Memory = M>,
        tokens: impl Output<'o, Elem = i32, Memory = M>,
    ) -> Call<'i, 'o, K, M> {
        let request = max_keys_and_indices(self.logits, k, logits, tokens);
        self.restricted(request.nan_order(NanOrder::Last).fill_with(K::IMPOSSIBLE, -1))
    }

    /// The call of a request under the mask.
    fn restricted<'o, S: Argument<'i, M>, O>(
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
        out.field("logits", &self.candidates.logits);
        self.rule.describe(&mut out);
        out.finish_non_exhaustive()
    }
}
