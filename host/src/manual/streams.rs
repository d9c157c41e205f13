//! Streams, lifetimes and graphs: in which order the GPU engine uses buffers, and what keeps them alive.
//!
//! A call on device buffers returns once its work is enqueued on the engine's stream. The buffers are borrowed for the call only, so
//! safe code may drop, overwrite or read them right after it. This page says why that is sound, what it costs, and which calls leave the
//! order to you.
//!
//! # Buffers of cudarc
//!
//! cudarc frees a buffer in the order of the stream that it was allocated on, its *owner*. Each call keeps to that order:
//!
//! 1. the engine's stream waits for the work that was enqueued on the owner before the call;
//! 2. the kernels run;
//! 3. work that is enqueued on the owner after the call waits for the kernels.
//!
//! So whatever happens to the buffer on its owner happens after the call, freeing included, even if the engine and its stream have been
//! dropped by then, and if two engines on two streams read the same buffer. It does not matter whether the two streams come from one
//! `CudaContext` object or from two of the same device. Nothing waits on the host.
//!
//! **Cost.** If the buffer was allocated on the engine's stream, only work that is enqueued there after the call may wait, namely for the last other
//! stream that used the buffer. For each other owner a call enqueues two waits, and all work that is enqueued on that owner later waits for the
//! call, even if it does not use the buffers. To copy the next batch while this one is searched, allocate the buffers on the engine's stream and
//! fill them from another one.
//!
//! **Other streams** that use the buffer through cudarc wait for the call, too, by the event that cudarc keeps for the last reader and
//! the last writer. cudarc keeps one event of each kind: where two further streams read a buffer at the same time and a third then
//! writes it, cudarc waits for one of the two. That holds without this library as well: have the writer's stream wait for both
//! (`CudaStream::join`). cudarc also asks only the `CudaContext` object that a buffer belongs to, and waits for nobody if that knows of one
//! stream: use one object for all streams of a device.
//!
//! **Without event tracking** (`CudaContext::disable_event_tracking`, an unsafe function) cudarc leaves the order among streams to you,
//! and so does this library: a call does not synchronise with owners. Buffers on the engine's own stream need no synchronisation.
//!
//! # The default stream
//!
//! Its handle stands for the default stream of whichever context is current, and cudarc makes a buffer's context current before it frees the buffer
//! only if the `CudaContext` object counts several streams. The library sees to that for every object whose default stream it meets, as an engine's
//! stream or as an owner. So a buffer may be dropped on any thread, and after work on another device. cudarc records events from then on; with an object
//! that you made, the host waits for its default stream once. Without event tracking, call `bind_to_thread` before you drop such a buffer.
//!
//! # The per-thread default stream
//!
//! `CudaContext::per_thread_stream` is one handle for another stream on each thread. A buffer used on one thread and dropped on a second
//! would be freed out of order, so neither engines nor buffers may belong to it:
//! [`Error::PerThreadStream`](crate::Error::PerThreadStream).
//!
//! # Beside other kernels
//!
//! For few long segments, and to sort many items of few segments, the engine makes *cooperative* launches, whose blocks wait for each other on up
//! to all multiprocessors. Such a launch stalls until they are all free. If a communication or persistent kernel holds some, and waits for work
//! behind the call, the two deadlock. On every architecture:
//!
//! * [`Gpu::without_cooperative_launches`](crate::Gpu::without_cooperative_launches) rules these launches out.
//! * [`Gpu::with_max_multiprocessors`](crate::Gpu::with_max_multiprocessors) keeps them, and the width of clusters, within a number of
//!   multiprocessors. A [portable](crate::gpu::ClusterCaps::PORTABLE) launch has clusters of 8 in any case.
//!
//! Ask for the size of the workspace with the engine that runs the call.
//!
//! # CUDA graphs
//!
//! To capture a call (the example is at [`Request::capture`](crate::Request::capture)):
//!
//! 1. Make a stream by `CudaContext::new_stream`, since CUDA cannot capture the default stream. Call `disable_event_tracking` before you allocate
//!    buffers.
//! 2. Allocate the workspace, if the request needs one, and pass it to the request.
//! 3. Call [`prepare`](crate::Request::prepare), which loads the kernels.
//! 4. Begin the capture, call `capture`, and end the capture.
//!
//! A graph holds addresses. It keeps neither the buffers of its calls nor their kernels alive, and may be launched long after they are
//! gone. So [`Request::run`](crate::Request::run) refuses a stream that is being captured
//! ([`Error::Capturing`](crate::Error::Capturing)); [`Request::capture`](crate::Request::capture) adds the call to the graph and is unsafe:
//! you keep engine and buffers until the last launch has completed. A capture that another thread begins while `run` is under way on the
//! same stream cannot be seen in time; do not share a stream between threads while you capture it.
//!
//! # Programmatic dependent launch
//!
//! The GPU takes some time to start a kernel after the one before it in the stream has ended.
//! [`Gpu::with_dependent_launches`](crate::Gpu::with_dependent_launches) lets it set up a kernel of this library while the one before it still runs,
//! whoever launched that. The kernel waits for the end of the other before it accesses memory, so nothing above changes. On an H200 calls of up to 13 µs,
//! one after another in a CUDA graph, take 0.2 to 0.3 µs less. Capturing them needs a driver for CUDA 12.3.
//!
//! # Raw addresses
//!
//! [`DeviceView::from_raw`](crate::gpu::DeviceView::from_raw) and [`DeviceViewMut::from_raw`](crate::gpu::DeviceViewMut::from_raw) take an
//! address and a length, for buffers of any other library. You must synchronise: until the call has completed on the engine's stream, the
//! memory stays allocated, and no other work conflicts with the call. [`manual::interop`](super::interop) has an example, with a stream that
//! another library made. For cust's buffers, a scope does this (feature `cust`).
//!
//! # Buffers in host memory
//!
//! [`Env::best_available`](crate::Env::best_available) copies to the GPU and back. The call returns once its GPU work is done, also if it fails.
