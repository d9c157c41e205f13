//! The tuner's entry points, which are methods of [`Request`].
//!
//! This file is compiled as the module `crate::tune`, because `gpu` may not depend on `crate::request`.

use crate::args::Argument;
use crate::env::{BackendChoice, Env, Strictness, TargetArchitectures};
use crate::error::Error;
use crate::gpu::tuning::{Report, TuningStatus};
use crate::gpu::{DeviceMemory, Gpu};
use crate::key::Key;
use crate::request::Request;
use crate::requirement::Requirements;
use cluster_topk_abi::plan::Variant;
use std::time::Duration;

impl<'i, K: Key, S: Argument<'i, DeviceMemory>, O> Request<'i, '_, K, DeviceMemory, S, O> {
    /// Tunes the request with a time limit of 30 seconds.
    ///
    /// See [`tune_within`](Self::tune_within) for details, and [`tuning`](crate::tuning) for an example.
    ///
    /// # Errors
    ///
    /// Returns the same errors as `tune_within`.
    pub fn tune<R, A, D, B>(self, env: &Env<Gpu, R, A, D, B>) -> Result<Report, Error>
    where
        R: Requirements,
        A: TargetArchitectures,
        D: Strictness,
        B: BackendChoice,
    {
        self.tune_within(env, Duration::from_secs(30))
    }

    /// Times the launches that support this request, and reports which one is fastest.
    ///
    /// The launches are timed as CUDA graph replays, on the request's own keys and lengths. The winner then
    /// runs once more, so the outputs hold the result. This method blocks until it is done. The GPU should be
    /// otherwise idle, and the keys must not change during the call.
    ///
    /// Tuning does not change the engine. To use the result, insert the report into a
    /// [`Table`](crate::tuning::Table), and pass the table to [`Gpu::with_tuning`].
    ///
    /// # Procedure
    ///
    /// The planner's choice is timed first, followed by the other launches in order of estimated time.
    /// Launches that need extra kernels for the request's options may be skipped if they are expected to be
    /// much slower. No new launch is started after `limit` has expired, unless none has given a correct
    /// result yet. If the engine's table has an entry whose tuning ran out of time, tuning resumes with that
    /// entry's winner and the launches that were not tried.
    ///
    /// The host verifies that each launch returns a valid top-k, and reports and drops any launch that does
    /// not. For requests with more than 2^24 keys or 2^18 items, it only verifies evenly spaced segments. The
    /// launches that are no slower than the planner's choice are then also timed at the ends of the class's
    /// ranges, even if the limit has expired.
    ///
    /// # Memory
    ///
    /// The tuner allocates a workspace, a copy of the outputs, and up to 4 GiB for copies of the keys. To
    /// time the ends of the ranges, it also allocates buffers for calls of up to four times the size. If the
    /// request has a [workspace](Self::workspace), only launches that fit in it are considered.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`run`](Self::run), except for errors about the workspace. Returns
    /// [`Error::Capturing`] if the stream is being captured.
    pub fn tune_within<R, A, D, B>(self, env: &Env<Gpu, R, A, D, B>, limit: Duration) -> Result<Report, Error>
    where
        R: Requirements,
        A: TargetArchitectures,
        D: Strictness,
        B: BackendChoice,
    {
        let variants_to_try = self.tuning_status(env)?.left_to_try;
        self.tune_among(env, limit, variants_to_try.as_deref())
    }

    /// Tunes the request like [`tune_within`](Self::tune_within), but ignores the engine's table. If
    /// `variant_names` is given, only those variants compete with the planner's choice.
    #[doc(hidden)]
    pub fn tune_among<R, A, D, B>(
        self,
        env: &Env<Gpu, R, A, D, B>,
        limit: Duration,
        variant_names: Option<&[String]>,
    ) -> Result<Report, Error>
    where
        R: Requirements,
        A: TargetArchitectures,
        D: Strictness,
        B: BackendChoice,
    {
        env.engine().tune(self.call, &Self::spec(env), limit, variant_names)
    }

    /// Returns whether the engine's [table](crate::tuning) has a complete entry for the class of this
    /// request.
    ///
    /// The entry must come from the same GPU model and kernel build, and its tuning must not have run out of
    /// time. A request that uses the column kernel has nothing to tune, and always counts as tuned.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`plan`](Self::plan).
    pub fn is_tuned<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<bool, Error>
    where
        R: Requirements,
        A: TargetArchitectures,
        D: Strictness,
        B: BackendChoice,
    {
        Ok(self.tuning_status(env)?.is_finished)
    }

    /// Returns how the engine's tuning table applies to this request.
    #[doc(hidden)]
    pub fn tuning_status<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<TuningStatus, Error>
    where
        R: Requirements,
        A: TargetArchitectures,
        D: Strictness,
        B: BackendChoice,
    {
        env.engine().tuning_status(&self.call, &Self::spec(env))
    }

    /// Returns the variants that the tuner would try, starting with the planner's choice. Each can be passed
    /// to [`Gpu::with_variant`]. The list is empty if the request uses the column kernel.
    #[doc(hidden)]
    pub fn variants<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<Vec<Variant>, Error>
    where
        R: Requirements,
        A: TargetArchitectures,
        D: Strictness,
        B: BackendChoice,
    {
        env.engine().tunable_variants(&self.call, &Self::spec(env))
    }

    /// Returns all variants that support this request, including those that the tuner skips. The benchmarks
    /// time them to fit the planner's cost model.
    #[doc(hidden)]
    pub fn all_variants<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<Vec<Variant>, Error>
    where
        R: Requirements,
        A: TargetArchitectures,
        D: Strictness,
        B: BackendChoice,
    {
        env.engine().all_variants(&self.call, &Self::spec(env))
    }
}
