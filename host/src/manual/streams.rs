//! Streams, lifetimes and graphs: in which order the GPU engine uses buffers, and what keeps them alive.
//!
//! A call on device buffers returns once its work is enqueued on the engine's stream. The buffers are
//! borrowed for the call only, so safe code may drop, overwrite or read them right after it. This page says
//! why that is sound, what it costs, and which calls leave the order to you.
//!
//! # Buffers of cudarc
//!
//! The stream that a buffer was allocated on is its *owner*. When you drop the buffer, cudarc enqueues its
//! release on that stream, behind the work that is already there. So each call orders itself with the owner:
//!
//! 1. the engine's stream waits for the work that was enqueued on the owner before the call;
//! 2. the kernels run;
//! 3. work that is enqueued on the owner after the call waits for the kernels.
//!
//! So whatever happens to the buffer on its owner happens after the call, freeing included, even if the
//! engine and its stream have been dropped by then, and if two engines on two streams read the same buffer.
//! It does not matter whether the two streams come from one `CudaContext` object or from two of the same
//! device. Nothing waits on the host.
//!
//! **Cost.** It is cheapest if the engine's stream owns the buffers. Then, at most, later work on that stream
//! waits for the last other stream that used one of them. For each other owner a call adds two waits, those
//! of steps 1 and 3. All later work on that owner then waits for the call, even if it does not use the
//! buffers. So to copy the next batch while this one is searched, allocate the buffers on the engine's stream
//! and fill them from another one.
//!
//! **Other streams** that use the buffer through cudarc wait for the call, too, by the event that cudarc
//! keeps for the last reader and the last writer. That has two limits, with or without this library:
//!
//! * cudarc keeps only one event of each kind. If two streams read a buffer at the same time and a third then
//!   writes it, cudarc waits for only one of the readers. Make the writer's stream wait for both
//!   (`CudaStream::join`).
//! * cudarc waits for nothing if the buffer's `CudaContext` object knows of only one stream. So create all
//!   streams of a device from one object.
//!
//! **Without event tracking** (`CudaContext::disable_event_tracking`, an unsafe function) cudarc leaves the
//! order among streams to you, and so does this library: a call does not synchronise with owners. Buffers on
//! the engine's own stream need no synchronisation.
//!
//! # The default stream
//!
//! You may drop a buffer of the default stream on any thread, also after work on another device. That takes
//! a precaution, which has side effects.
//!
//! The default stream's handle is null, and means the default stream of whichever context is current. Before
//! cudarc frees a buffer, it makes the buffer's context current, but only if its `CudaContext` object has
//! more than one stream. With a single stream it could free the buffer on the wrong device. So whenever an
//! engine or a buffer uses a default stream, the library makes that object count one more stream.
//!
//! From then on cudarc records events. And if you created the object, the host waits once for its default
//! stream. Without event tracking the precaution does not work: call `bind_to_thread` before you drop such a
//! buffer.
//!
//! # The per-thread default stream
//!
//! `CudaContext::per_thread_stream` is a single handle that means a different stream on each thread. A buffer
//! used on one thread and dropped on a second would be freed out of order, so neither engines nor buffers may
//! belong to it: [`Error::PerThreadStream`](crate::Error::PerThreadStream).
//!
//! # Beside other kernels
//!
//! A communication kernel, such as one of NCCL, may hold some SMs while it waits for work that is enqueued after
//! your call. The call still finishes, on the SMs that are free.
//!
//! For few long segments, and to sort many items, the engine uses *cooperative kernels*, whose blocks wait for each
//! other. They are launched normally, and only the blocks that are running take part. So they need one free SM.
//! [`Gpu::with_max_cooperative_multiprocessors`](crate::Gpu::with_max_cooperative_multiprocessors) limits how many
//! they occupy.
//!
//! The blocks of a cluster start together, and need their SMs within one GPC. On an H200, clusters of 8 blocks,
//! which are the widest by default, have finished with 32 SMs held, and some have stalled with 64. Clusters of 4 have
//! finished with 96 held. [`ClusterCaps`](crate::gpu::ClusterCaps) and
//! [`Gpu::with_max_multiprocessors`](crate::Gpu::with_max_multiprocessors) limit the width.
//!
//! Each limit can change the size of the workspace, so ask for it with the engine that will run the call.
//!
//! ## Loading a kernel
//!
//! The first call that needs a kernel loads it, and CUDA may then wait for all work in the context, on every
//! stream (see "Lazy Loading" in CUDA's programming guide). If a kernel of NCCL is waiting for work that you
//! have yet to enqueue, or for a rank that is stuck likewise, the two deadlock. No limit on launches prevents
//! that.
//!
//! So load the kernels while no such kernel runs: by [`prepare`](crate::Request::prepare) or a warm-up call
//! for each shape, or by [`Gpu::prepare_all`](crate::Gpu::prepare_all) for each type of key and for `u32`.
//! The limits above change which kernels a call needs, so set them first.
//!
//! # CUDA graphs
//!
//! To capture a call (the example is at [`Request::capture`](crate::Request::capture)):
//!
//! 1. Make a stream by `CudaContext::new_stream`, since CUDA cannot capture the default stream. Call
//!    `disable_event_tracking` before you allocate buffers.
//! 2. Allocate the workspace, if the request needs one, and pass it to the request.
//! 3. Call [`prepare`](crate::Request::prepare), which loads the kernels.
//! 4. Begin the capture, call `capture`, and end the capture.
//!
//! A graph holds addresses. It keeps neither the buffers of its calls nor their kernels alive, and may be
//! launched long after they are gone. So [`Request::run`](crate::Request::run) refuses a stream that is being
//! captured ([`Error::Capturing`](crate::Error::Capturing)); [`Request::capture`](crate::Request::capture)
//! adds the call to the graph and is unsafe: you keep engine and buffers until the last launch has completed.
//!
//! ## Other threads during a capture
//!
//! **Give the capturing thread a stream of its own.** If another thread waits for that stream or copies from
//! it to the host, CUDA ends the capture with `CUDA_ERROR_STREAM_CAPTURE_INVALIDATED`. Nor can `run` detect a
//! capture that begins while it is under way. Clones of a [`Gpu`](crate::Gpu) share their stream.
//!
//! On other streams, threads may prepare and run calls on device buffers, also first calls, which load
//! kernels. Two things can still invalidate the capture:
//!
//! * CUDA's default mode, `CU_STREAM_CAPTURE_MODE_GLOBAL`, forbids all threads to allocate or to wait for a
//!   stream. Calls on host memory, tuning, sharded calls and the precaution for [the default
//!   stream](#the-default-stream) can do so. Beside these, capture with
//!   `CU_STREAM_CAPTURE_MODE_THREAD_LOCAL`.
//! * No mode allows a wait for the whole context. cudarc makes one in the first `new_stream` of a
//!   `CudaContext` object that tracks events, so create your streams before the capture.
//!
//! # Programmatic dependent launch
//!
//! The GPU takes some time to start a kernel after the one before it in the stream has ended.
//! [`Gpu::with_dependent_launches`](crate::Gpu::with_dependent_launches) lets it set up a kernel of this
//! library while the one before it still runs, whichever library launched that one. The kernel waits for the
//! other to end before it accesses memory, so the rules above still hold. It is meant for short calls
//! that follow one another. Capturing such launches into a graph needs a driver for CUDA 12.3.
//!
//! # Raw addresses
//!
//! [`DeviceView::from_raw`](crate::gpu::DeviceView::from_raw) and
//! [`DeviceViewMut::from_raw`](crate::gpu::DeviceViewMut::from_raw) take an address and a length, for buffers
//! of any other library. You must synchronise: until the call has completed on the engine's stream, the
//! memory stays allocated, and no other work conflicts with the call. [`manual::interop`](super::interop) has
//! an example, with a stream that another library made. For cust's buffers, the scopes of `gpu::cust` do this
//! for you (feature `cust`).
//!
//! # Buffers in host memory
//!
//! [`Env::best_available`](crate::Env::best_available) copies to the GPU and back. The call returns once its
//! GPU work is done, also if it fails.
