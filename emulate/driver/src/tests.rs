//! Tests of the order in which work runs on streams, of stream capture, and of dependent launches.

use crate::driver::Driver;
use crate::launch::{Function, Shape};
use crate::stream::{Callback, Event, HostAddress, Op, Stream};
use core::ffi::c_void;
use cudarc::driver::sys::{CUresult, CUstreamCaptureMode as Mode};

const CONTEXT: usize = 1;

/// A driver with two streams, and a buffer of one byte.
fn driver() -> (Driver, [usize; 2], u64) {
    let mut driver = Driver::default();
    let streams = [0; 2].map(|_| driver.new_handle());
    for stream in streams {
        driver.streams.insert(stream, Stream::new(CONTEXT, false));
    }
    let buffer = driver.allocate(1).expect("there is room");
    (driver, streams, buffer)
}

/// What takes time.
fn slow() -> Op {
    unsafe extern "C" fn nothing(_: *mut c_void) {}
    Op::Call(Callback(nothing, HostAddress(0)))
}

fn write(to: u64, byte: u8) -> Op {
    Op::Write { to, bytes: [byte].into() }
}

#[test]
fn copies_are_early_and_kernels_late() {
    let (mut driver, [busy, idle], buffer) = driver();
    driver.enqueue(busy, slow()).expect("it is fine");
    driver.enqueue(busy, write(buffer, 1)).expect("it is fine");
    assert_eq!(driver.bytes(buffer, 1), Ok(&mut [0xCD][..]));
    driver.enqueue(idle, write(buffer, 2)).expect("it is fine");
    assert_eq!(driver.bytes(buffer, 1), Ok(&mut [2][..]));
    driver.finish(driver.stream_end(busy)).expect("it is fine");
    assert_eq!(driver.bytes(buffer, 1), Ok(&mut [1][..]));
}

#[test]
fn streams_wait_for_events() {
    let (mut driver, [busy, other], buffer) = driver();
    driver.enqueue(busy, slow()).expect("it is fine");
    let event = Event::At(driver.stream_end(busy));
    driver.wait_event(other, event).expect("it is fine");
    driver.enqueue(other, Op::Free(buffer)).expect("it is fine");
    assert!(driver.bytes(buffer, 1).is_ok(), "freed before the other stream has come so far");
    driver.finish(driver.stream_end(busy)).expect("it is fine");
    assert_eq!(driver.bytes(buffer, 1), Err(CUresult::CUDA_ERROR_ILLEGAL_ADDRESS));
}

#[test]
fn captures_keep_to_themselves() {
    let (mut driver, [captured, other], buffer) = driver();
    let before = Event::At(driver.stream_end(other));
    let mode = Mode::CU_STREAM_CAPTURE_MODE_THREAD_LOCAL;
    driver.begin_capture(captured, mode).expect("it is fine");
    driver.enqueue(captured, write(buffer, 1)).expect("it is fine");
    let graph = driver.end_capture(captured).expect("it is valid");
    assert_eq!(driver.bytes(buffer, 1), Ok(&mut [0xCD][..]), "what is captured is not done");
    let ops = driver.graphs[&graph].clone();
    driver.enqueue(other, Op::Graph(ops)).expect("it is fine");
    driver.finish(driver.stream_end(other)).expect("it is fine");
    assert_eq!(driver.bytes(buffer, 1), Ok(&mut [1][..]));

    driver.begin_capture(captured, mode).expect("it is fine");
    assert_eq!(driver.wait_event(captured, before), Err(CUresult::CUDA_ERROR_STREAM_CAPTURE_ISOLATION));
    assert_eq!(driver.end_capture(captured), Err(CUresult::CUDA_ERROR_STREAM_CAPTURE_INVALIDATED));
}

#[test]
fn dependent_launches_wait_first() {
    let ptx = |first: &str| {
        format!(
            ".version 7.8\n.target sm_90\n.visible .entry late(.param .b8 p[8])\n{{\n\t{first}\n\tret;\n}}\n"
        )
    };
    let shape = Shape { blocks: 1, threads: 32, shared: 0, width: 1, dependent: true };
    let answer = |first: &str| Function::from_ptx(0, &ptx(first), "late").map(|found| shape.check(&found));
    assert_eq!(answer("griddepcontrol.wait;"), Ok(Ok(())));
    assert_eq!(answer("bar.sync 0;"), Ok(Err(CUresult::CUDA_ERROR_INVALID_VALUE)));
}
