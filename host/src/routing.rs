//! Group-limited expert routing, as in DeepSeek-V3 and GLM-4.5: the experts of a mixture lie in groups, and
//! only the best groups serve a token.
//!
//! ```
//! use cluster_topk::prelude::*;
//! use cluster_topk::routing::GroupedRouter;
//!
//! // Six experts in three groups; two groups serve a token, and two experts of them.
//! let router = GroupedRouter { experts: 6, groups: 3, best_groups: 2, k: 2 };
//! let scores = [0.9, 0.1, 0.6, 0.5, 0.0, 0.8f32];
//! let (mut experts, mut weights) = ([0; 2], [0.0; 2]);
//! router.route(&scores, 1, &mut experts, &mut weights).run(&Env::cpu())?;
//! // The groups have 0.9 + 0.1, 0.6 + 0.5 and 0.0 + 0.8, so expert 5 is not considered.
//! assert_eq!((experts, weights), ([0, 2], [0.9, 0.6]));
//! # Ok::<(), cluster_topk::Error>(())
//! ```
//!
//! For each token:
//!
//! 1. [`route_logits`](GroupedRouter::route_logits) turns logits into scores, by an [`Activation`].
//!    [`route`](GroupedRouter::route) takes scores.
//! 2. The [`bias`](Routing::bias) is added to the scores. It balances the load between experts, and counts
//!    for the selection only.
//! 3. The [score of a group](Routing::group_score) is the sum of its two best experts' scores, or that of its
//!    best or only expert.
//! 4. The best groups are selected, and the `k` best experts of these groups.
//! 5. The weight of a selected expert is its score without the bias. [`weight_sum`](Routing::weight_sum) or
//!    [`weight_factor`](Routing::weight_factor) scales the weights of a token.
//!
//! With [`select_by_logits`](Routing::select_by_logits) steps 2 to 4 use the logits, and only the selected
//! experts get scores.
//!
//! Experts are written best first. Ties between groups and between experts go to the smaller number. So the
//! CPU and the GPU engine select the same experts, with the same weights bit for bit, except for NaNs.
//!
//! If a biased score or the score of a group is a NaN, it counts as −∞. `k` experts are always selected, so a
//! bias of −∞ only ranks an expert last. It also ranks its group last if that has only one other usable
//! expert. With scores between 0 and 1, use a bias of −1 to avoid this.
//!
//! A router without groups has one group. Beyond its limits,
//! [`max_keys_and_indices`](crate::max_keys_and_indices) selects from any number of experts.

use crate::args::{IntView, Integer};
use crate::call::RouteCall;
use crate::env::{BackendChoice, Engine, Env, Strictness, TargetArchitectures};
use crate::error::{ArgumentName, BufferName, Error};
use crate::job::job;
use crate::key::{Direction, KeyType};
use crate::logit::Logit;
use crate::memory::{HostMemory, Input, Memory, Output};
use crate::plan::Plan;
use crate::requirement::{Contract, Requirements};
use crate::validate::{long_enough, pitched_rows};
use cluster_topk_abi::params::{RouterRule, RouterShape, Scaling, Scoring};

/// How logits become scores, in `f32`. Except by `Identity`, a NaN gets the score 0, as −∞ does.
///
/// Without a bias, the experts of a token keep their order however low all its logits are. Only those whose
/// logits lie more than 67 below the best can tie by underflow;
/// [`select_by_logits`](Routing::select_by_logits) keeps them apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Activation {
    /// The softmax over all experts of a token, as in DeepSeek-V2 and Qwen3. Logits of +∞ share the sum 1.
    Softmax,
    /// The sigmoid of each logit, as in DeepSeek-V3.
    Sigmoid,
    /// The square root of the softplus of each logit, √ln(1 + e^x), as in DeepSeek-V4.
    SqrtSoftplus,
    /// The numbers are the scores already, as for [`route`](GroupedRouter::route).
    Identity,
}

/// What the groups are selected by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum GroupScore {
    /// The sum of the two best biased scores, as in DeepSeek-V3.
    #[default]
    BestTwo,
    /// The best biased score, as in DeepSeek-V2.
    Best,
}

/// How the experts lie in groups, and how many of them serve a token. The [module](self) has an example.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct GroupedRouter {
    /// All experts, 1 to 1,024.
    pub experts: usize,
    /// The groups, 1 to 32. They divide the experts evenly: group 0 has the first experts.
    pub groups: usize,
    /// How many groups serve a token, 1 to `groups`.
    pub best_groups: usize,
    /// How many experts serve a token: at most 32, and at most the experts of `best_groups` groups.
    pub k: usize,
}

impl GroupedRouter {
    /// Selects the experts of each of `tokens` tokens.
    ///
    /// `scores` has a row of `experts` scores for each token, usually the sigmoid of the router's logits.
    /// Both outputs have a row of `k` elements for each: the numbers of the experts, and their weights.
    pub fn route<'i, 'o, M: Memory>(
        self,
        scores: impl Input<'i, Elem = f32, Memory = M>,
        tokens: usize,
        experts_out: impl Output<'o, Elem = u32, Memory = M>,
        weights_out: impl Output<'o, Elem = f32, Memory = M>,
    ) -> Routing<'i, 'o, M> {
        self.routing(scores, tokens, Scoring::Given, experts_out.into_view_mut(), weights_out.into_view_mut())
    }

    /// [`route`](Self::route) for the logits of a router, in the same single launch. Experts are written as
    /// `i32`.
    ///
    /// ```
    /// use cluster_topk::routing::{Activation, GroupedRouter};
    /// use cluster_topk::{half::bf16, prelude::*};
    ///
    /// let router = GroupedRouter { experts: 4, groups: 1, best_groups: 1, k: 2 };
    /// let logits = [0.0, 3.0, -1.0, 3.0, /**/ 0.0, 0.0, 0.0, 0.0].map(bf16::from_f32);
    /// let (mut experts, mut weights) = ([0; 4], [0.0; 4]);
    /// router
    ///     .route_logits(&logits, 2, Activation::Softmax, &mut experts, &mut weights)
    ///     .weight_sum(1.0)
    ///     .unpadded_tokens(&[1])
    ///     .run(&Env::cpu())?;
    /// assert_eq!((experts, weights), ([1, 3, -1, -1], [0.5, 0.5, 0.0, 0.0]));
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    pub fn route_logits<'i, 'o, K: Logit, M: Memory>(
        self,
        logits: impl Input<'i, Elem = K, Memory = M>,
        tokens: usize,
        activation: Activation,
        experts_out: impl Output<'o, Elem = i32, Memory = M>,
        weights_out: impl Output<'o, Elem = f32, Memory = M>,
    ) -> Routing<'i, 'o, M> {
        let scoring = match activation {
            Activation::Softmax => Scoring::Softmax,
            Activation::Sigmoid => Scoring::Sigmoid,
            Activation::SqrtSoftplus => Scoring::SqrtSoftplus,
            Activation::Identity => Scoring::Given,
        };
        let experts = M::cast_mut::<i32, u32>(experts_out.into_view_mut());
        self.routing(logits, tokens, scoring, experts, weights_out.into_view_mut())
    }

    fn routing<'i, 'o, K: Logit, M: Memory>(
        self,
        scores: impl Input<'i, Elem = K, Memory = M>,
        tokens: usize,
        scoring: Scoring,
        experts: M::ViewMut<'o, u32>,
        weights: M::ViewMut<'o, f32>,
    ) -> Routing<'i, 'o, M> {
        let (scores, score_type) = (M::bytes::<K>(scores.into_view()), K::TYPE);
        let rule = RouterRule {
            scale: 1.0,
            scaling: Scaling::None,
            scoring,
            is_by_best: false,
            is_by_logits: false,
        };
        Routing {
            router: self,
            tokens,
            scores,
            score_type,
            bias: None,
            experts,
            weights,
            rule,
            unpadded: None,
            padding: None,
            pitch: None,
            softmax: None,
        }
    }

    /// Checks the numbers.
    fn shape(self) -> Result<RouterShape, Error> {
        let within = |argument, value: usize, lo: u32, hi: u32| match u32::try_from(value) {
            Ok(number) if (lo..=hi).contains(&number) => Ok(number),
            _ => {
                let (lo, hi, value) = (lo.into(), hi.into(), value as i128);
                Err(Error::OutOfBounds { argument, segment: None, lo, hi, value })
            }
        };
        let experts = within(ArgumentName::Experts, self.experts, 1, RouterShape::MAX_EXPERTS)?;
        let groups = within(ArgumentName::Groups, self.groups, 1, RouterShape::MAX_GROUPS.min(experts))?;
        if !experts.is_multiple_of(groups) {
            return Err(Error::UnequalGroups { experts, groups });
        }
        let best_groups = within(ArgumentName::BestGroups, self.best_groups, 1, groups)?;
        let most = (experts / groups * best_groups).min(RouterShape::MAX_K);
        let k = within(ArgumentName::K, self.k, 0, most)?;
        Ok(RouterShape { experts, groups, best_groups, k }.simplified())
    }
}

/// Tokens to be routed, by [`run`](Self::run).
#[must_use = "nothing is routed before `run`"]
pub struct Routing<'i, 'o, M: Memory> {
    router: GroupedRouter,
    tokens: usize,
    scores: M::View<'i, u8>,
    score_type: KeyType,
    bias: Option<M::View<'i, f32>>,
    experts: M::ViewMut<'o, u32>,
    weights: M::ViewMut<'o, f32>,
    rule: RouterRule,
    unpadded: Option<IntView<'i, M>>,
    padding: Option<M::View<'i, u8>>,
    pitch: Option<usize>,
    softmax: Option<&'o mut [f32]>,
}

impl<'o> Routing<'_, 'o, HostMemory> {
    /// For the Python package, whose backward pass would compute it again: writes the softmax that the
    /// experts are selected by. A token whose largest logit is infinite gets zeros, as all do if `k` is 0,
    /// and so may padding.
    #[doc(hidden)]
    pub fn softmax_out(self, out: impl Output<'o, Elem = f32, Memory = HostMemory>) -> Self {
        Self { softmax: Some(out.into_view_mut()), ..self }
    }
}

impl<'i, 'o, M: Memory> Routing<'i, 'o, M> {
    /// Adds a number for each expert to its scores, for the selection only.
    pub fn bias(self, bias: impl Input<'i, Elem = f32, Memory = M>) -> Self {
        Self { bias: Some(bias.into_view()), ..self }
    }

    /// Scales the weights of each token to the sum `sum`, up to rounding.
    ///
    /// Weights whose sum is exactly 0 stay as they are, such as those of logits of −∞. Any other finite sum
    /// is scaled, even if the scores of the logits are too small for an `f32`.
    pub fn weight_sum(self, sum: f32) -> Self {
        Self { rule: RouterRule { scale: sum, scaling: Scaling::Sum, ..self.rule }, ..self }
    }

    /// Multiplies the weights by `factor`, whatever their sum. Of this and [`weight_sum`](Self::weight_sum)
    /// the last call counts.
    pub fn weight_factor(self, factor: f32) -> Self {
        Self { rule: RouterRule { scale: factor, scaling: Scaling::Factor, ..self.rule }, ..self }
    }

    /// Sets what the groups are selected by.
    pub fn group_score(self, score: GroupScore) -> Self {
        Self { rule: RouterRule { is_by_best: score == GroupScore::Best, ..self.rule }, ..self }
    }

    /// Selects groups and experts by the logits, and activates only the selected ones. The bias is then added
    /// to the logits.
    ///
    /// Large logits stay apart whose sigmoids are equal. A softmax is that over the `k` selected experts, as
    /// in Mixtral and gpt-oss.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// use cluster_topk::routing::{Activation, GroupedRouter};
    ///
    /// let router = GroupedRouter { experts: 3, groups: 1, best_groups: 1, k: 2 };
    /// let (mut experts, mut weights) = ([0; 2], [0.0; 2]);
    /// let routing = router.route_logits(&[20.0f32, 25.0, 30.0], 1, Activation::Sigmoid, &mut experts, &mut weights);
    /// routing.select_by_logits().run(&Env::cpu())?;
    /// assert_eq!((experts, weights), ([2, 1], [1.0, 1.0]));
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    pub fn select_by_logits(self) -> Self {
        Self { rule: RouterRule { is_by_logits: true, ..self.rule }, ..self }
    }

    /// Routes only as many tokens as the first number of `count` says when the work runs, such as in a CUDA
    /// graph for a larger batch.
    ///
    /// The others are padding: their scores are not read, their experts are −1 (`u32::MAX` in a `u32`), and
    /// their weights 0.
    pub fn unpadded_tokens<T: Integer>(self, count: impl Input<'i, Elem = T, Memory = M>) -> Self {
        Self { unpadded: Some(T::int_view::<M>(count.into_view())), ..self }
    }

    /// Treats each token whose flag is not 0 as [padding](Self::unpadded_tokens), wherever it stands.
    ///
    /// ```
    /// use cluster_topk::{prelude::*, routing::GroupedRouter};
    ///
    /// let router = GroupedRouter { experts: 2, groups: 1, best_groups: 1, k: 1 };
    /// let (mut experts, mut weights) = ([7; 3], [7.0; 3]);
    /// let routing = router.route(&[0.1, 0.9, /**/ 0.2, 0.8], 2, &mut experts, &mut weights);
    /// routing.padding(&[1, 0]).output_pitch(2).run(&Env::cpu())?;
    /// assert_eq!((experts, weights), ([u32::MAX, 7, 1], [0.0, 7.0, 0.8]));
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    pub fn padding(self, flags: impl Input<'i, Elem = u8, Memory = M>) -> Self {
        Self { padding: Some(flags.into_view()), ..self }
    }

    /// The distance between the rows of both outputs, in elements: at least `k`, the default. What lies
    /// between them stays as it is.
    pub fn output_pitch(self, elements: usize) -> Self {
        Self { pitch: Some(elements), ..self }
    }

    /// Routes the tokens on the engine of `env`. Its requirement, target architectures and backend are
    /// ignored.
    ///
    /// The GPU engine launches one kernel, and returns when it is enqueued on its stream. Buffers in host
    /// memory are always routed on the CPU, since copies to a GPU would take longer.
    ///
    /// # Errors
    ///
    /// [`Error::OutOfBounds`] and [`Error::UnequalGroups`] for the router's numbers,
    /// [`Error::BufferTooShort`], [`Error::PitchTooSmall`], and those of the GPU engine that
    /// [`Request::run`](crate::Request::run) has, too.
    pub fn run<E, R, A, D, B>(self, env: &Env<E, R, A, D, B>) -> Result<(), Error>
    where
        E: Engine<M>,
        R: Requirements,
        A: TargetArchitectures,
        D: Strictness,
        B: BackendChoice,
    {
        env.engine.route(self.checked()?)
    }

    /// The [plan](crate::Job::plan): tokens are its segments, and experts its keys.
    ///
    /// # Errors
    ///
    /// Those of [`run`](Self::run), except those about the buffers' addresses or the driver.
    pub fn plan<E: Engine<M>, R, A, D, B>(&self, env: &Env<E, R, A, D, B>) -> Result<Plan, Error> {
        let shape = self.check()?;
        Ok(Plan {
            contract: Contract::DEFAULT,
            direction: Direction::Largest,
            key_type: self.score_type,
            num_segments: self.tokens as u64,
            max_segment_size: shape.experts.into(),
            max_length_assumed: false,
            max_k: shape.k.into(),
            output_pitch: self.pitch() as u64,
            engine: env.engine.plan_routing(shape, self.tokens as u32),
            reason: "tokens are routed where their buffers are".into(),
        })
    }

    /// Ignores a [workspace](crate::Job::workspace): routing needs none.
    pub fn workspace(self, _bytes: impl Output<'o, Elem = u8, Memory = M>) -> Self {
        self
    }

    fn pitch(&self) -> usize {
        self.pitch.unwrap_or(self.router.k)
    }

    fn check(&self) -> Result<RouterShape, Error> {
        let &Self {
            router,
            tokens,
            ref scores,
            score_type,
            ref bias,
            ref experts,
            ref weights,
            ref unpadded,
            ..
        } = self;
        let shape = router.shape()?;
        let within = i32::try_from(tokens).is_ok();
        if !within {
            let (lo, hi, value) = (0, i32::MAX.into(), tokens as i128);
            return Err(Error::OutOfBounds { argument: ArgumentName::Tokens, segment: None, lo, hi, value });
        }
        let given = M::view_len::<u8>(scores) / score_type.width().bytes() as usize;
        long_enough(BufferName::Scores, tokens as u128 * u128::from(shape.experts), given)?;
        if let Some(out) = &self.softmax {
            long_enough(BufferName::Scores, tokens as u128 * u128::from(shape.experts), out.len())?;
        }
        if let Some(count) = unpadded {
            long_enough(BufferName::UnpaddedTokens, 1, count.len())?;
        }
        if let Some(bias) = bias {
            long_enough(BufferName::Bias, shape.experts.into(), M::view_len::<f32>(bias))?;
        }
        if let Some(flags) = &self.padding {
            long_enough(BufferName::Padding, tokens as u128, M::view_len::<u8>(flags))?;
        }
        let written = pitched_rows(tokens, shape.k as usize, self.pitch())?;
        long_enough(BufferName::Experts, written, M::view_mut_len::<u32>(experts))?;
        long_enough(BufferName::Weights, written, M::view_mut_len::<f32>(weights))?;
        Ok(shape)
    }

    fn checked(self) -> Result<RouteCall<'i, 'o, M>, Error> {
        let (shape, tokens, pitch) = (self.check()?, self.tokens as u32, self.pitch());
        let Self { scores, score_type, bias, experts, weights, rule, unpadded, padding, softmax, .. } = self;
        Ok(RouteCall {
            shape,
            tokens,
            scores,
            score_type,
            bias,
            experts,
            weights,
            rule,
            unpadded,
            padding,
            pitch,
            softmax,
        })
    }
}

job!(
    ['o, E: Engine<HostMemory>, R: Requirements, A: TargetArchitectures, D: Strictness, B: BackendChoice]
    Routing<'_, 'o, HostMemory>: 'o, HostMemory, Env<E, R, A, D, B>
);

#[cfg(feature = "gpu")]
job!(
    ['o, R: Requirements, A: TargetArchitectures, D: Strictness, B: BackendChoice]
    Routing<'_, 'o, crate::gpu::DeviceMemory>: 'o, crate::gpu::DeviceMemory, Env<crate::Gpu, R, A, D, B>, capture {
        fn prepare(&self, env: &Env<crate::Gpu, R, A, D, B>) -> Result<(), Error> {
            env.engine.prepare_routing(self.check()?)
        }
    }
);

#[cfg(feature = "gpu")]
impl Routing<'_, '_, crate::gpu::DeviceMemory> {
    /// Adds the call to the CUDA graph that the engine's stream is being captured into, as
    /// [`Request::capture`](crate::Request::capture) does.
    ///
    /// # Errors
    ///
    /// Those of [`run`](Self::run) and of [`Request::capture`](crate::Request::capture).
    ///
    /// # Safety
    ///
    /// That of [`Request::capture`](crate::Request::capture).
    #[allow(unsafe_code, reason = "nothing can check what becomes of a graph")]
    pub unsafe fn capture<R, A, D, B>(self, env: &Env<crate::Gpu, R, A, D, B>) -> Result<(), Error> {
        // SAFETY: the caller's promise.
        unsafe { env.engine.enqueue_routing(self.checked()?, crate::gpu::Lifetimes::Captured) }
    }
}

impl<M: Memory> core::fmt::Debug for Routing<'_, '_, M> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let mut out = f.debug_struct("Routing");
        out.field("router", &self.router).field("tokens", &self.tokens);
        out.field("has_bias", &self.bias.is_some()).field("rule", &self.rule).finish()
    }
}
