//! Allocates the fibers' stacks, and keeps unused ones in a pool.

use corosensei::stack::{DefaultStack, Stack};
use std::cell::RefCell;

/// The size of a fiber's stack. Kernels keep their keys there, and a panic with a backtrace needs about 24
/// KiB.
const STACK_BYTES: usize = 128 << 10;
/// The maximum number of stacks that the pool keeps between launches.
const KEPT: usize = 4096;

thread_local! {
    static POOL: RefCell<Vec<DefaultStack>> = const { RefCell::new(Vec::new()) };
}

/// Takes a stack from the pool, or allocates one.
pub(crate) fn take() -> DefaultStack {
    POOL.with_borrow_mut(Vec::pop).unwrap_or_else(|| {
        let stack = DefaultStack::new(STACK_BYTES).expect(
            "no memory for a fiber's stack; Linux before 6.13 needs a vm.max_map_count above twice the resident threads",
        );
        #[cfg(target_os = "linux")]
        merge_mappings(&stack);
        stack
    })
}

/// Returns a stack to the pool.
pub(crate) fn give_back(stack: DefaultStack) {
    POOL.with_borrow_mut(|pool| pool.push(stack));
}

/// Frees the pool's stacks beyond the first [`KEPT`].
pub(crate) fn trim_pool() {
    POOL.with_borrow_mut(|pool| {
        if pool.len() > KEPT {
            // In any other order, freeing would split the merged mappings again.
            pool.sort_unstable_by_key(Stack::base);
            pool.truncate(KEPT);
        }
    });
}

/// Replaces the stack's guard page by a guard region, so that neighbouring stacks share one mapping.
///
/// A stack and its guard page are two mappings, and by default a process may have 65,530. A large
/// launch on an H200 has up to 270,336 threads. If Linux has no guard regions, the guard page stays.
#[cfg(target_os = "linux")]
fn merge_mappings(stack: &DefaultStack) {
    /// Since Linux 6.13. The `libc` crate does not have it.
    const MADV_GUARD_INSTALL: libc::c_int = 102;
    let guard = stack.limit().get() as *mut libc::c_void;
    let protect = |protection| {
        // SAFETY: the stack owns the page, and stores nothing in it. A length of 1 is rounded up to a page.
        let status = unsafe { libc::mprotect(guard, 1, protection) };
        assert_eq!(status, 0, "mprotect: {}", std::io::Error::last_os_error());
    };
    protect(libc::PROT_READ | libc::PROT_WRITE);
    // SAFETY: as above. No fiber runs on the stack until the page is a guard again, of one kind or the other.
    if unsafe { libc::madvise(guard, 1, MADV_GUARD_INSTALL) } != 0 {
        protect(libc::PROT_NONE);
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use std::os::fd::AsRawFd;

    /// Whether Linux can read the byte at `address`. It reports an error where the process would get a
    /// signal.
    fn is_readable(address: usize) -> bool {
        let (_reader, writer) = std::io::pipe().expect("a pipe");
        // SAFETY: Linux checks the address, and only reads.
        unsafe { libc::write(writer.as_raw_fd(), address as *const _, 1) == 1 }
    }

    #[test]
    fn stacks_share_mappings_if_linux_has_guard_regions() {
        let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").expect("Linux has the file");
        let version: Vec<u32> =
            release.split(['.', '-']).map_while(|part| part.trim().parse().ok()).collect();
        if version >= vec![6, 13] {
            let _stacks: Vec<_> = (0..1000).map(|_| take()).collect();
            let mappings = std::fs::read_to_string("/proc/self/maps").expect("as above").lines().count();
            assert!(mappings < 1000, "{mappings} mappings");
        }
    }

    #[test]
    fn a_stack_has_a_guard() {
        for stack in [take(), take()] {
            let lowest = stack.base().get() - STACK_BYTES;
            assert!(is_readable(lowest));
            assert!(!is_readable(lowest - 1));
        }
    }
}
