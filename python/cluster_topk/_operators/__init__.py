"""torch's operators, and the calls that go through them. Imported when a call first needs one."""
