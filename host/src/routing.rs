//! Group-limited expert routing, as in DeepSeek-V3 and GLM-4.5: the experts of a mixture lie in groups, and only the best groups serve a token.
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
//! 1. The [`bias`](Routing::bias) is added to the scores. It balances the load between experts, and counts for the selection only.
//! 2. The score of a group is the sum of its two best experts' scores, or the score of its only expert.
//! 3. The best groups are selected, and the `k` best experts of these groups.
//! 4. The weight of a selected expert is its score without the bias. [`weight_sum`](Routing::weight_sum) scales the weights of a token.
//!
//! Experts are written best first. Ties between groups and between experts go to the smaller number. So the CPU and the GPU engine select the same
//! experts, with the same weights bit for bit, except for NaNs.
//!
//! If a biased score or the score of a group is a NaN, it counts as −∞. `k` experts are always selected, so a bias of −∞ only ranks an expert last.
//! It also ranks its group last if that has only one other usable expert. With scores between 0 and 1, use a bias of −1 to avoid this.
//!
//! Without groups, [`max_keys_and_indices`](crate::max_keys_and_indices) routes any number of experts.

use crate::call::RouteCall;
use crate::env::{BackendChoice, Engine, Env, Strictness, TargetArchitectures};
use crate::error::{ArgumentName, BufferName, Error};
use crate::memory::{Input, Memory, Output};
use crate::requirement::Requirements;
use crate::validate::long_enough;
use cluster_topk_abi::params::RouterShape;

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
    /// `scores` has a row of `experts` scores for each token, usually the sigmoid of the router's logits. Both outputs have a row of `k` elements for
    /// each: the numbers of the experts, and their weights.
    pub fn route<'i, 'o, M: Memory>(
        self,
        scores: impl Input<'i, Elem = f32, Memory = M>,
        tokens: usize,
        experts_out: impl Output<'o, Elem = u32, Memory = M>,
        weights_out: impl Output<'o, Elem = f32, Memory = M>,
    ) -> Routing<'i, 'o, M> {
        let (scores, experts, weights) =
            (scores.into_view(), experts_out.into_view_mut(), weights_out.into_view_mut());
        Routing { router: self, tokens, scores, bias: None, experts, weights, weight_sum: None }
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
        Ok(RouterShape { experts, groups, best_groups, k })
    }
}

/// Tokens to be routed, by [`run`](Self::run).
#[must_use = "nothing is routed before `run`"]
pub struct Routing<'i, 'o, M: Memory> {
    router: GroupedRouter,
    tokens: usize,
    scores: M::View<'i, f32>,
    bias: Option<M::View<'i, f32>>,
    experts: M::ViewMut<'o, u32>,
    weights: M::ViewMut<'o, f32>,
    weight_sum: Option<f32>,
}

impl<'i, 'o, M: Memory> Routing<'i, 'o, M> {
    /// Adds a number for each expert to its scores, for the selection only.
    pub fn bias(self, bias: impl Input<'i, Elem = f32, Memory = M>) -> Self {
        Self { bias: Some(bias.into_view()), ..self }
    }

    /// Scales the weights of each token to the sum `sum`, up to rounding.
    ///
    /// Weights whose sum is 0 stay as they are: a sigmoid reaches 0, and a bias can select such experts. Any other finite sum is scaled, however
    /// small.
    pub fn weight_sum(self, sum: f32) -> Self {
        Self { weight_sum: Some(sum), ..self }
    }

    /// Routes the tokens on the engine of `env`. Its requirement, target architectures and backend are ignored.
    ///
    /// The GPU engine launches one kernel, and returns when it is enqueued on its stream. Buffers in host memory are always routed on the CPU, since
    /// copies to a GPU would take longer.
    ///
    /// # Errors
    ///
    /// [`Error::OutOfBounds`] and [`Error::UnequalGroups`] for the router's numbers, [`Error::BufferTooShort`], and those of the GPU engine that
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

    fn checked(self) -> Result<RouteCall<'i, 'o, M>, Error> {
        let Self { router, tokens, scores, bias, experts, weights, weight_sum } = self;
        let shape = router.shape()?;
        let within = i32::try_from(tokens).is_ok();
        if !within {
            let (lo, hi, value) = (0, i32::MAX.into(), tokens as i128);
            return Err(Error::OutOfBounds { argument: ArgumentName::Tokens, segment: None, lo, hi, value });
        }
        let of_all = |each: u32| tokens as u128 * u128::from(each);
        long_enough(BufferName::Scores, of_all(shape.experts), M::view_len::<f32>(&scores))?;
        if let Some(bias) = &bias {
            long_enough(BufferName::Bias, shape.experts.into(), M::view_len::<f32>(bias))?;
        }
        long_enough(BufferName::Experts, of_all(shape.k), M::view_mut_len::<u32>(&experts))?;
        long_enough(BufferName::Weights, of_all(shape.k), M::view_mut_len::<f32>(&weights))?;
        Ok(RouteCall { shape, tokens: tokens as u32, scores, bias, experts, weights, weight_sum })
    }
}

#[cfg(feature = "gpu")]
impl Routing<'_, '_, crate::gpu::DeviceMemory> {
    /// Loads the kernel, as [`Request::prepare`](crate::Request::prepare) does.
    ///
    /// # Errors
    ///
    /// Those of [`run`](Self::run).
    pub fn prepare<R, A, D, B>(self, env: &Env<crate::Gpu, R, A, D, B>) -> Result<(), Error> {
        self.checked()?;
        env.engine.prepare_routing()
    }

    /// Adds the call to the CUDA graph that the engine's stream is being captured into, as [`Request::capture`](crate::Request::capture) does.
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
        out.field("has_bias", &self.bias.is_some()).field("weight_sum", &self.weight_sum).finish()
    }
}
