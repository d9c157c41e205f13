//! The exported functions for CUDA user objects. A user object is a reference-counted destructor, which runs
//! when the last reference is released. Graphs, executable graphs and pending graph launches can hold
//! references.

use super::{with_driver, write_output};
use crate::stream::{Callback, HostAddress, Op, UserObject};
use core::ffi::{c_uint, c_void};
use cudarc::driver::sys::{
    CUgraph, CUhostFn, CUresult, CUuserObject, CUuserObject_flags, CUuserObjectRetain_flags,
};
use std::sync::Arc;

const INVALID: CUresult = CUresult::CUDA_ERROR_INVALID_VALUE;

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuUserObjectCreate(
    object: *mut CUuserObject,
    argument: *mut c_void,
    destructor: CUhostFn,
    references: c_uint,
    flags: c_uint,
) -> CUresult {
    with_driver(|driver| {
        if references == 0 || flags != CUuserObject_flags::CU_USER_OBJECT_NO_DESTRUCTOR_SYNC as c_uint {
            return Err(INVALID);
        }
        let new = Arc::new(UserObject(Callback(destructor.ok_or(INVALID)?, HostAddress(argument as usize))));
        let handle = driver.new_handle();
        driver.user_objects.insert(handle, vec![new; references as usize]);
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        unsafe { write_output(object, handle as CUuserObject) };
        Ok(())
    })
}

/// Executable graphs that were already instantiated from `graph` do not get the reference.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuGraphRetainUserObject(
    graph: CUgraph,
    object: CUuserObject,
    count: c_uint,
    flags: c_uint,
) -> CUresult {
    with_driver(|driver| {
        let moves = flags == CUuserObjectRetain_flags::CU_GRAPH_USER_OBJECT_MOVE as c_uint;
        let owned = driver.user_objects.get(&(object as usize)).ok_or(INVALID)?;
        let left = owned.len().checked_sub(if moves { count as usize } else { 0 }).ok_or(INVALID)?;
        if count == 0 || (flags != 0 && !moves) {
            return Err(INVALID);
        }
        let reference = Op::Hold(owned[0].clone());
        match driver.graphs.get_mut(&(graph as usize)) {
            Some(ops) => *ops = ops.iter().cloned().chain([reference]).collect(),
            None => driver.capture_op(graph as usize, reference).map_err(|_| INVALID)?,
        }
        driver.user_objects.entry(object as usize).or_default().truncate(left);
        driver.user_objects.retain(|_, owned| !owned.is_empty());
        Ok(())
    })
}
