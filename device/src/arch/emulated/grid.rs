//! Programmatic dependent launch (sm_90). The emulator runs launches one after another, so these functions
//! do nothing.

/// Waits until the grids that this grid depends on have completed and their writes are visible (PTX
/// `griddepcontrol.wait`; sm_90, PTX ISA 7.8).
///
/// A thread must call this function before it reads what those grids wrote. In an ordinary launch, it returns
/// immediately.
pub fn wait_for_previous() {}

/// Signals that the grids which depend on this grid may start (PTX `griddepcontrol.launch_dependents`; sm_90,
/// PTX ISA 7.8).
///
/// The dependent grids can start once every block has signalled or exited. Only the first call in each block
/// has an effect.
pub fn launch_dependents() {}
