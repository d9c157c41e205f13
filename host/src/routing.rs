//! Expert routing for mixture-of-experts (MoE) layers, including group-limited routing.
//!
//! In group-limited routing, as used by DeepSeek-V3 and GLM-4.5, the experts are divided into groups. Each
//! token first selects its best groups, and then its best `k` experts within those groups. For plain top-k
//! routing, use a single group.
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
//! # How experts are chosen
//!
//! Each token goes through these steps:
//!
//! 1. [`route_logits`](GroupedRouter::route_logits) converts the logits to scores with an [`Activation`].
//!    [`route`](GroupedRouter::route) takes the scores directly.
//! 2. The load-balancing [`bias`](Routing::bias) is added to the scores. It only affects which experts are
//!    selected.
//! 3. Each group gets a [group score](Routing::group_score). By default this is the sum of its two highest
//!    scores, or the single score if the group has one expert. You can choose the highest score instead.
//! 4. The best groups are selected, and then the best `k` experts within those groups.
//! 5. The weight of each selected expert is its score without the bias. Use
//!    [`weight_sum`](Routing::weight_sum) to normalise the weights, or
//!    [`weight_factor`](Routing::weight_factor) to scale them.
//!
//! With [`select_by_logits`](Routing::select_by_logits), steps 2 to 4 use the logits, and the activation is
//! only applied to the selected experts.
//!
//! The experts are written best first, and ties between groups or experts go to the smaller index. The CPU
//! and GPU engines select the same experts and return bit-identical weights, except for NaNs.
//!
//! # Special cases
//!
//! A biased score or a group score that is NaN is treated as −∞.
//!
//! The router always selects `k` experts, so a bias of −∞ does not exclude an expert, but only ranks it last.
//! If its group has just one other usable expert, the group's score also becomes −∞, which ranks the whole
//! group last. If your scores are between 0 and 1, avoid this by using a bias of −1.
//!
//! If a router without groups exceeds the limits of [`GroupedRouter`], use
//! [`max_keys_and_indices`](crate::max_keys_and_indices), which handles any number of experts.

use crate::args::{IntView, Integer};
use crate::call::RouteCall;
use crate::env::{BackendChoice, Engine, Env, Strictness, TargetArchitectures};
use crate::error::{ArgumentName, BufferName, Error};
use crate::float_mode::in_default_float_mode;
use crate::job::impl_job;
use crate::key::{Direction, KeyType};
use crate::logit::Logit;
use crate::memory::{HostMemory, Input, Memory, Output};
use crate::plan::Plan;
use crate::requirement::{Contract, Requirements};
use crate::validate::{check_buffer_len, required_output_len};
use cluster_topk_abi::params::{RouterConfig, RouterShape, Scaling, Scoring};

/// The function that converts router logits to scores. It is computed in `f32`.
///
/// A logit of NaN or −∞ gets the score 0, except with `Identity`.
///
/// Without a bias, the experts keep the order of their logits even if all logits of a token are very
/// negative. Scores can only tie through underflow if their logits are more than 67 below the largest logit.
/// Use [`select_by_logits`](Routing::select_by_logits) to keep those experts in order as well.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Activation {
    /// A softmax over all experts, as in DeepSeek-V2 and Qwen3. Logits of +∞ share a total score of 1.
    Softmax,
    /// The sigmoid of each logit, as in DeepSeek-V3.
    Sigmoid,
    /// The square root of the softplus of each logit, √ln(1 + e^x), as in DeepSeek-V4.
    SqrtSoftplus,
    /// No activation. The inputs are already scores, as in [`route`](GroupedRouter::route).
    Identity,
}

/// How the score of a group is computed from the scores of its experts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum GroupScore {
    /// The sum of the two highest biased scores, as in DeepSeek-V3.
    #[default]
    BestTwo,
    /// The highest biased score, as in DeepSeek-V2.
    Best,
}

/// The configuration of an MoE router. See the [module documentation](self) for an example.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct GroupedRouter {
    /// The total number of experts, from 1 to 1,024.
    pub experts: usize,
    /// The number of groups, from 1 to 32. It must divide `experts`. Each group is a range of consecutive
    /// experts.
    pub groups: usize,
    /// The number of groups that each token selects, from 1 to `groups`.
    pub best_groups: usize,
    /// The number of experts that each token selects. It is at most 32, and at most the number of experts in
    /// `best_groups` groups.
    pub k: usize,
}

impl GroupedRouter {
    /// Selects the experts for `tokens` tokens from their scores.
    ///
    /// `scores` has the shape `[tokens, experts]`, and is usually the sigmoid of the router's logits. Both
    /// outputs have the shape `[tokens, k]`, and receive the indices of the selected experts and their
    /// weights.
    pub fn route<'i, 'o, M: Memory>(
        self,
        scores: impl Input<'i, Elem = f32, Memory = M>,
        tokens: usize,
        experts_out: impl Output<'o, Elem = u32, Memory = M>,
        weights_out: impl Output<'o, Elem = f32, Memory = M>,
    ) -> Routing<'i, 'o, M> {
        self.new_routing(
            scores,
            tokens,
            Scoring::Precomputed,
            experts_out.into_view_mut(),
            weights_out.into_view_mut(),
        )
    }

    /// Selects the experts for `tokens` tokens from the router's logits.
    ///
    /// This works like [`route`](Self::route), and applies the activation in the same kernel launch. The
    /// expert indices are written as `i32`.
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
            Activation::Identity => Scoring::Precomputed,
        };
        // The engines write `u32` indices. The `u32::MAX` of a padding token then reads as −1.
        let experts = M::cast_mut::<i32, u32>(experts_out.into_view_mut());
        self.new_routing(logits, tokens, scoring, experts, weights_out.into_view_mut())
    }

    /// Creates a routing call with the default options.
    fn new_routing<'i, 'o, K: Logit, M: Memory>(
        self,
        scores: impl Input<'i, Elem = K, Memory = M>,
        tokens: usize,
        scoring: Scoring,
        experts: M::ViewMut<'o, u32>,
        weights: M::ViewMut<'o, f32>,
    ) -> Routing<'i, 'o, M> {
        let (scores, score_type) = (M::bytes::<K>(scores.into_view()), K::TYPE);
        let config = RouterConfig {
            scale: 1.0,
            scaling: Scaling::None,
            scoring,
            scores_groups_by_max: false,
            selects_by_logits: false,
        };
        Routing {
            router: self,
            tokens,
            scores,
            score_type,
            bias: None,
            experts,
            weights,
            config,
            unpadded_tokens: None,
            padding_flags: None,
            pitch: None,
            softmax_out: None,
        }
    }

    /// Validates the configuration, and converts it to the shape that the engines use. If every group is
    /// selected, that shape has a single group.
    fn checked_shape(self) -> Result<RouterShape, Error> {
        let checked_range = |argument, value: usize, lo: u32, hi: u32| match u32::try_from(value) {
            Ok(value) if (lo..=hi).contains(&value) => Ok(value),
            _ => {
                let (lo, hi, value) = (lo.into(), hi.into(), value as i128);
                Err(Error::OutOfBounds { argument, segment: None, lo, hi, value })
            }
        };
        let experts = checked_range(ArgumentName::Experts, self.experts, 1, RouterShape::MAX_EXPERTS)?;
        let groups =
            checked_range(ArgumentName::Groups, self.groups, 1, RouterShape::MAX_GROUPS.min(experts))?;
        if !experts.is_multiple_of(groups) {
            return Err(Error::UnequalGroups { experts, groups });
        }
        let selected_groups = checked_range(ArgumentName::BestGroups, self.best_groups, 1, groups)?;
        let max_k = (experts / groups * selected_groups).min(RouterShape::MAX_K);
        let k = checked_range(ArgumentName::K, self.k, 0, max_k)?;
        Ok(RouterShape { experts, groups, selected_groups, k }.simplified())
    }
}

/// A routing call that is ready to [`run`](Self::run).
#[must_use = "nothing is routed before `run`"]
pub struct Routing<'i, 'o, M: Memory> {
    router: GroupedRouter,
    tokens: usize,
    /// The bytes of the scores or logits, whose type is `score_type`.
    scores: M::View<'i, u8>,
    score_type: KeyType,
    bias: Option<M::View<'i, f32>>,
    experts: M::ViewMut<'o, u32>,
    weights: M::ViewMut<'o, f32>,
    config: RouterConfig,
    /// A buffer whose first element is the number of tokens to route. All later tokens are padding.
    unpadded_tokens: Option<IntView<'i, M>>,
    /// One flag per token, which is nonzero for a padding token.
    padding_flags: Option<M::View<'i, u8>>,
    /// The row stride of both outputs, if the caller has set one.
    pitch: Option<usize>,
    softmax_out: Option<&'o mut [f32]>,
}

impl<'o> Routing<'_, 'o, HostMemory> {
    /// Also writes the softmax by which the experts are selected, so that the Python package does not have to
    /// recompute it in its backward pass.
    ///
    /// `out` has the shape `[tokens, experts]`. A token gets zeros if its largest logit is infinite, or if
    /// `k` is 0. A padding token may get zeros.
    #[doc(hidden)]
    pub fn softmax_out(self, out: impl Output<'o, Elem = f32, Memory = HostMemory>) -> Self {
        Self { softmax_out: Some(out.into_view_mut()), ..self }
    }
}

impl<'i, 'o, M: Memory> Routing<'i, 'o, M> {
    /// Adds a per-expert bias to the scores. The bias affects the selection, but not the weights.
    pub fn bias(self, bias: impl Input<'i, Elem = f32, Memory = M>) -> Self {
        Self { bias: Some(bias.into_view()), ..self }
    }

    /// Normalises the weights of each token so that they add up to `sum`, apart from rounding.
    ///
    /// Weights that add up to exactly 0, such as those for logits of −∞, are left unchanged. Weights with any
    /// other finite sum are normalised, even if the scores are too small to be represented in `f32`.
    pub fn weight_sum(self, sum: f32) -> Self {
        Self { config: RouterConfig { scale: sum, scaling: Scaling::Normalize, ..self.config }, ..self }
    }

    /// Multiplies the weights by `factor`, without normalising them.
    ///
    /// If you call both this method and [`weight_sum`](Self::weight_sum), only the last call takes effect.
    pub fn weight_factor(self, factor: f32) -> Self {
        Self { config: RouterConfig { scale: factor, scaling: Scaling::Multiply, ..self.config }, ..self }
    }

    /// Sets how the score of a group is computed.
    pub fn group_score(self, score: GroupScore) -> Self {
        Self {
            config: RouterConfig { scores_groups_by_max: score == GroupScore::Best, ..self.config },
            ..self
        }
    }

    /// Selects groups and experts by their logits, and applies the activation only to the selected experts.
    ///
    /// The bias is then added to the logits. A softmax is taken over the `k` selected experts only, as in
    /// Mixtral and gpt-oss. This option also distinguishes large logits whose sigmoids round to the same
    /// value:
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
        Self { config: RouterConfig { selects_by_logits: true, ..self.config }, ..self }
    }

    /// Routes only the first `count[0]` tokens, and treats the remaining tokens as padding.
    ///
    /// The count is read when the work runs, so a CUDA graph that was captured for a large batch can also
    /// process smaller batches. The scores of padding tokens are not read. Their experts are set to −1
    /// (`u32::MAX` in a `u32` output), and their weights to 0.
    pub fn unpadded_tokens<T: Integer>(self, count: impl Input<'i, Elem = T, Memory = M>) -> Self {
        Self { unpadded_tokens: Some(T::int_view::<M>(count.into_view())), ..self }
    }

    /// Treats each token whose flag is nonzero as [padding](Self::unpadded_tokens), anywhere in the batch.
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
        Self { padding_flags: Some(flags.into_view()), ..self }
    }

    /// Sets the row stride of both outputs, in elements.
    ///
    /// The default and the minimum is `k`. Elements between the rows are left unchanged.
    pub fn output_pitch(self, elements: usize) -> Self {
        Self { pitch: Some(elements), ..self }
    }

    /// Routes the tokens on the engine of `env`.
    ///
    /// The GPU engine launches one kernel, and returns as soon as it is enqueued. Buffers in host memory are
    /// always processed on the CPU, because copying them to a GPU would take longer. The environment's
    /// contract, target architectures and backend are ignored.
    ///
    /// # Errors
    ///
    /// Returns [`Error::OutOfBounds`] or [`Error::UnequalGroups`] for an invalid router configuration, and
    /// [`Error::BufferTooShort`] or [`Error::PitchTooSmall`] for invalid buffers. The GPU engine can also
    /// return the same GPU errors as [`Request::run`](crate::Request::run).
    pub fn run<E, R, A, D, B>(self, env: &Env<E, R, A, D, B>) -> Result<(), Error>
    where
        E: Engine<M>,
        R: Requirements,
        A: TargetArchitectures,
        D: Strictness,
        B: BackendChoice,
    {
        // Other jobs get the default floating-point mode from the macros that generate their methods. This
        // job's methods are generic over the memory, and so are written by hand. Only `run` sets the mode,
        // because only the CPU router computes with floats on the host.
        in_default_float_mode(|| env.engine.route(self.into_call()?))
    }

    /// Returns the [plan](crate::Job::plan), in which each token is a segment and each expert is a key.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`run`](Self::run), except for errors about buffer addresses or the driver.
    pub fn plan<E: Engine<M>, R, A, D, B>(&self, env: &Env<E, R, A, D, B>) -> Result<Plan, Error> {
        let shape = self.validate()?;
        Ok(Plan {
            contract: Contract::DEFAULT,
            direction: Direction::Largest,
            key_type: self.score_type,
            num_segments: self.tokens as u64,
            max_segment_size: shape.experts.into(),
            max_length_assumed: false,
            max_k: shape.k.into(),
            output_pitch: self.effective_pitch() as u64,
            engine: env.engine.plan_routing(shape, self.tokens as u32),
            reason: "tokens are routed where their buffers are".into(),
        })
    }

    /// Accepts a [workspace](crate::Job::workspace) and ignores it, because routing needs none.
    pub fn workspace(self, _bytes: impl Output<'o, Elem = u8, Memory = M>) -> Self {
        self
    }

    fn effective_pitch(&self) -> usize {
        self.pitch.unwrap_or(self.router.k)
    }

    /// Checks the configuration, the number of tokens, the pitch and the lengths of all buffers.
    fn validate(&self) -> Result<RouterShape, Error> {
        let &Self {
            router,
            tokens,
            ref scores,
            score_type,
            ref bias,
            ref experts,
            ref weights,
            ref unpadded_tokens,
            ..
        } = self;
        let shape = router.checked_shape()?;
        if i32::try_from(tokens).is_err() {
            let (lo, hi, value) = (0, i32::MAX.into(), tokens as i128);
            return Err(Error::OutOfBounds { argument: ArgumentName::Tokens, segment: None, lo, hi, value });
        }
        let scores_len = M::view_len::<u8>(scores) / score_type.width().bytes() as usize;
        check_buffer_len(BufferName::Scores, tokens as u128 * u128::from(shape.experts), scores_len)?;
        if let Some(out) = &self.softmax_out {
            check_buffer_len(BufferName::Scores, tokens as u128 * u128::from(shape.experts), out.len())?;
        }
        if let Some(count) = unpadded_tokens {
            check_buffer_len(BufferName::UnpaddedTokens, 1, count.len())?;
        }
        if let Some(bias) = bias {
            check_buffer_len(BufferName::Bias, shape.experts.into(), M::view_len::<f32>(bias))?;
        }
        if let Some(flags) = &self.padding_flags {
            check_buffer_len(BufferName::Padding, tokens as u128, M::view_len::<u8>(flags))?;
        }
        let output_len = required_output_len(tokens, shape.k as usize, self.effective_pitch())?;
        check_buffer_len(BufferName::Experts, output_len, M::view_mut_len::<u32>(experts))?;
        check_buffer_len(BufferName::Weights, output_len, M::view_mut_len::<f32>(weights))?;
        Ok(shape)
    }

    fn into_call(self) -> Result<RouteCall<'i, 'o, M>, Error> {
        let shape = self.validate()?;
        let tokens = self.tokens as u32;
        let output_pitch = self.effective_pitch();
        let Self {
            scores,
            score_type,
            bias,
            experts,
            weights,
            config,
            unpadded_tokens,
            padding_flags,
            softmax_out,
            ..
        } = self;
        Ok(RouteCall {
            shape,
            tokens,
            scores,
            score_type,
            bias,
            experts,
            weights,
            config,
            unpadded_token_count: unpadded_tokens,
            padding_flags,
            output_pitch,
            softmax_out,
        })
    }
}

impl_job!(
    ['o, E: Engine<HostMemory>, R: Requirements, A: TargetArchitectures, D: Strictness, B: BackendChoice]
    Routing<'_, 'o, HostMemory>: 'o, HostMemory, Env<E, R, A, D, B>
);

#[cfg(feature = "gpu")]
impl_job!(
    ['o, R: Requirements, A: TargetArchitectures, D: Strictness, B: BackendChoice]
    Routing<'_, 'o, crate::gpu::DeviceMemory>: 'o, crate::gpu::DeviceMemory, Env<crate::Gpu, R, A, D, B>, capture {
        fn prepare(&self, env: &Env<crate::Gpu, R, A, D, B>) -> Result<(), Error> {
            env.engine.prepare_routing(self.validate()?)
        }
    }
);

#[cfg(feature = "gpu")]
impl Routing<'_, '_, crate::gpu::DeviceMemory> {
    /// Records the call into the CUDA graph that is being captured, like
    /// [`Request::capture`](crate::Request::capture).
    ///
    /// # Errors
    ///
    /// Returns the errors of [`run`](Self::run) and of [`Request::capture`](crate::Request::capture).
    ///
    /// # Safety
    ///
    /// The same conditions apply as for [`Request::capture`](crate::Request::capture).
    #[allow(unsafe_code, reason = "the compiler cannot check how long a captured graph uses its buffers")]
    pub unsafe fn capture<R, A, D, B>(self, env: &Env<crate::Gpu, R, A, D, B>) -> Result<(), Error> {
        // SAFETY: the caller guarantees the conditions of `Request::capture`.
        unsafe { env.engine.enqueue_routing(self.into_call()?, crate::gpu::LaunchMode::Captured) }
    }
}

impl<M: Memory> core::fmt::Debug for Routing<'_, '_, M> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let mut out = f.debug_struct("Routing");
        out.field("router", &self.router).field("tokens", &self.tokens);
        out.field("has_bias", &self.bias.is_some()).field("rule", &self.config).finish()
    }
}
