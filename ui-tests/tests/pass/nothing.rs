//! An empty passing case, which makes trybuild fully build the failing cases instead of only checking them.

fn main() {}
