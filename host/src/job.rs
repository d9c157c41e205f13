//! The [`Job`] trait, and the macros that implement it.
//!
//! A *job* is any operation that can be planned and run, such as a selection, sampling or routing.
//!
//! A new job uses `impl_host_job!` for host memory, and `impl_device_job!` or `impl_composite_job!` for
//! device memory. These macros generate its public methods, and run each of them in the
//! [default floating-point mode](crate::float_mode).
#![allow(unsafe_code, reason = "the compiler cannot check how long a captured graph uses its buffers")]

use crate::args::Argument;
use crate::env::{BackendChoice, Engine, Env, Strictness, TargetArchitectures};
use crate::error::Error;
use crate::key::Key;
use crate::memory::{HostMemory, Memory, Output};
use crate::plan::Plan;
use crate::request::Request;
use crate::requirement::Requirements;

/// The methods that all operations of this crate share, such as `plan` and `run`.
///
/// [`Request`] implements this trait, and so do the operations in [`sampling`](crate::sampling),
/// [`routing`](crate::routing), [`merging`](crate::merging), [`sparsity`](crate::sparsity) and
/// [`packing`](crate::packing). Use it to write code that works with any of them:
///
/// ```
/// use cluster_topk::sampling::{Draw, sample};
/// use cluster_topk::{Error, Job, prelude::*};
///
/// fn logged<'w, V>(job: impl Job<'w, V>, env: &V) -> Result<(), Error> {
///     println!("{}\n{} bytes of workspace", job.plan(env)?, job.workspace_bytes(env)?);
///     job.run(env)
/// }
/// let (logits, mut best, mut token) = ([0.5f32, 9.0, 1.0], [0u32], [0]);
/// logged(max_indices(&logits, 1, &mut best), &Env::cpu())?;
/// logged(sample(&logits, 1, Draw { seed: 1, position: 0 }, &mut token), &Env::cpu())?;
/// assert_eq!((best, token), ([1], [1]));
/// # Ok::<(), Error>(())
/// ```
///
/// The methods behave like the methods of [`Request`] with the same names, and return the same errors. `V` is
/// the type of the environment, and `'w` is the lifetime of the workspace. This trait is sealed.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no job for the environment `{V}`",
    note = "the CPU engine and `best_available` take slices, vectors and arrays; the GPU engine takes cudarc's slices and views"
)]
#[allow(clippy::missing_errors_doc, reason = "the errors are documented on `Request`")]
pub trait Job<'w, V>: Sized + Sealed<V> {
    /// The kind of memory that holds the job's buffers.
    type Memory: Memory;

    /// Describes what [`run`](Self::run) would do, and why.
    ///
    /// If the job consists of several selections, this is the plan of the first one. The plan assumes a
    /// workspace of the [full size](Self::workspace_bytes). With a smaller workspace, a selection falls back
    /// to slower kernels if any fit.
    fn plan(&self, env: &V) -> Result<Plan, Error>;

    /// Returns the size of the [workspace](Self::workspace) in bytes. Jobs on host memory need none.
    fn workspace_bytes(&self, env: &V) -> Result<usize, Error> {
        // Plan only to report an invalid job.
        self.plan(env).map(|_| 0)
    }

    /// Provides scratch memory for the job.
    #[must_use]
    fn workspace(self, bytes: impl Output<'w, Elem = u8, Memory = Self::Memory>) -> Self;

    /// Loads the job's kernels in advance. This is required before the job is captured into a CUDA graph.
    fn prepare(&self, env: &V) -> Result<(), Error> {
        self.plan(env).map(drop)
    }

    /// Runs the job. The GPU engine returns as soon as the work is enqueued.
    fn run(self, env: &V) -> Result<(), Error>;

    /// Records the job into the CUDA graph that is being captured on the engine's stream.
    ///
    /// Engines other than the GPU engine return [`Error::NotCapturing`].
    ///
    /// # Safety
    ///
    /// The engine and all buffers must stay alive until the last launch of the graph has completed. While the
    /// graph is running, nothing else may write the inputs, or read or write the outputs or the workspace.
    unsafe fn capture(self, _env: &V) -> Result<(), Error> {
        Err(Error::NotCapturing)
    }
}

pub(crate) use sealed::Sealed;
mod sealed {
    pub trait Sealed<V> {}
}

/// Implements [`Job`] by forwarding `plan`, `workspace` and `run` to the type's inherent methods.
///
/// The arguments are `[generics] Type: workspace lifetime, memory, environment`. They may be followed by the
/// names of further methods to forward (`workspace_bytes`, `prepare` or `capture`), and by methods written
/// out in braces. For each such name, the macro calls itself, and one of its last three rules generates the
/// method.
///
/// This macro does not set the floating-point mode. Use it directly only for a job whose inherent methods are
/// generic over the memory, and therefore written by hand.
macro_rules! impl_job {
    ([$($generics:tt)*] $job:ty: $w:lifetime, $memory:ty, $env:ty $(, $method:ident)* $({ $($items:tt)* })?) => {
        impl<$($generics)*> $crate::job::Sealed<$env> for $job {}

        impl<$($generics)*> $crate::job::Job<$w, $env> for $job {
            type Memory = $memory;

            fn plan(&self, env: &$env) -> Result<$crate::plan::Plan, Error> {
                self.plan(env)
            }

            fn workspace(self, bytes: impl $crate::memory::Output<$w, Elem = u8, Memory = $memory>) -> Self {
                self.workspace(bytes)
            }

            fn run(self, env: &$env) -> Result<(), Error> {
                self.run(env)
            }

            $($crate::job::impl_job!($method $env);)*
            $($($items)*)?
        }
    };
    (workspace_bytes $env:ty) => {
        fn workspace_bytes(&self, env: &$env) -> Result<usize, Error> {
            self.workspace_bytes(env)
        }
    };
    (prepare $env:ty) => {
        fn prepare(&self, env: &$env) -> Result<(), Error> {
            self.prepare(env)
        }
    };
    (capture $env:ty) => {
        #[allow(unsafe_code, reason = "the compiler cannot check how long a captured graph uses its buffers")]
        unsafe fn capture(self, env: &$env) -> Result<(), Error> {
            // SAFETY: the trait method and the inherent method have the same conditions.
            unsafe { self.capture(env) }
        }
    };
}
pub(crate) use impl_job;

/// Generates the public `plan` and `run` of a job in host memory, and implements [`Job`] with them.
///
/// The arguments are `[generics] Type: workspace lifetime;` and the documentation of the two methods. The
/// type must have the private methods `plan_on` and `run_on`, which take the engine and the contract. They
/// are called in the default floating-point mode.
macro_rules! impl_host_job {
    (
        [$($generics:tt)*] $job:ty: $w:lifetime;
        $(#[$plan_doc:meta])+ fn plan;
        $(#[$run_doc:meta])+ fn run;
    ) => {
        impl<$($generics)*> $job {
            $(#[$plan_doc])+
            pub fn plan<E: Engine<HostMemory>, R, A, D, B>(
                &self,
                env: &$crate::Env<E, R, A, D, B>,
            ) -> Result<Plan, Error> {
                $crate::float_mode::in_default_float_mode(|| self.plan_on(&env.engine, env.contract))
            }

            $(#[$run_doc])+
            pub fn run<E: Engine<HostMemory>, R, A, D, B>(
                self,
                env: &$crate::Env<E, R, A, D, B>,
            ) -> Result<(), Error> {
                $crate::float_mode::in_default_float_mode(|| self.run_on(&env.engine, env.contract))
            }
        }

        $crate::job::impl_job!(
            [$($generics)*, E: Engine<HostMemory>, R, A, D, B]
            $job: $w, HostMemory, $crate::Env<E, R, A, D, B>
        );
    };
}
pub(crate) use impl_host_job;

/// Generates the public methods of a job in device memory, and implements [`Job`] with them.
///
/// The arguments are `[generics] Type: workspace lifetime;`, the documentation of `prepare`, and the
/// documentation of `workspace_bytes` if the job uses a workspace.
///
/// The type must have the private methods `plan_on`, `prepare_on` and, with a workspace,
/// `workspace_bytes_on`, which take the engine and the contract. It must also have an unsafe `enqueue`, which
/// takes the launch mode as well. All these methods are called in the default floating-point mode.
///
/// The generated `run` is safe, so `enqueue` must have no safety conditions for an eager launch. For a
/// captured launch, it may only require the conditions of [`Request::capture`].
#[cfg(feature = "gpu")]
macro_rules! impl_device_job {
    (
        [$($generics:tt)*] $job:ty: $w:lifetime;
        $(#[$prepare_doc:meta])+ fn prepare;
        $($(#[$workspace_doc:meta])+ fn $workspace_bytes:ident;)?
    ) => {
        #[allow(clippy::missing_errors_doc, reason = "each method links to `Job`, which names the errors")]
        impl<$($generics)*> $job {
            /// Describes what `run` would do, and why. See [`Job::plan`](crate::Job::plan).
            pub fn plan<R, A, D, B>(
                &self,
                env: &$crate::Env<Gpu, R, A, D, B>,
            ) -> Result<$crate::Plan, Error> {
                $crate::float_mode::in_default_float_mode(|| self.plan_on(&env.engine, env.contract))
            }

            $(
                $(#[$workspace_doc])+
                pub fn $workspace_bytes<R, A, D, B>(
                    &self,
                    env: &$crate::Env<Gpu, R, A, D, B>,
                ) -> Result<usize, Error> {
                    $crate::float_mode::in_default_float_mode(|| {
                        self.workspace_bytes_on(&env.engine, env.contract)
                    })
                }
            )?

            $(#[$prepare_doc])+
            pub fn prepare<R, A, D, B>(&self, env: &$crate::Env<Gpu, R, A, D, B>) -> Result<(), Error> {
                $crate::float_mode::in_default_float_mode(|| self.prepare_on(&env.engine, env.contract))
            }

            /// Enqueues the work on the stream of `env`. See [`Job::run`](crate::Job::run).
            ///
            /// It returns the same errors as on host memory, as far as the host can detect them. No output is
            /// written in that case.
            pub fn run<R, A, D, B>(self, env: &$crate::Env<Gpu, R, A, D, B>) -> Result<(), Error> {
                $crate::float_mode::in_default_float_mode(|| {
                    // SAFETY: `enqueue` has no conditions for an eager launch.
                    unsafe { self.enqueue(&env.engine, env.contract, LaunchMode::Eager) }
                })
            }

            /// Records the call into the CUDA graph that is being captured. See
            /// [`Job::capture`](crate::Job::capture).
            ///
            /// # Safety
            ///
            /// The same conditions apply as for [`Request::capture`](crate::Request::capture).
            pub unsafe fn capture<R, A, D, B>(self, env: &$crate::Env<Gpu, R, A, D, B>) -> Result<(), Error> {
                $crate::float_mode::in_default_float_mode(|| {
                    // SAFETY: the caller guarantees the conditions of `Request::capture`.
                    unsafe { self.enqueue(&env.engine, env.contract, LaunchMode::Captured) }
                })
            }
        }

        $crate::job::impl_job!(
            [$($generics)*, R, A, D, B] $job: $w, DeviceMemory, $crate::Env<Gpu, R, A, D, B>,
            $($workspace_bytes,)? prepare, capture
        );
    };
}
#[cfg(feature = "gpu")]
pub(crate) use impl_device_job;

impl_job!(
    ['i, 'o, K: Key, S: Argument<'i, HostMemory>, O, E: Engine<HostMemory>,
     R: Requirements, A: TargetArchitectures, D: Strictness, B: BackendChoice]
    Request<'i, 'o, K, HostMemory, S, O>: 'o, HostMemory, Env<E, R, A, D, B>, workspace_bytes, prepare
);
