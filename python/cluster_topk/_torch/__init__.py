"""All that knows torch, except the public `ops` and `integrations`. For a new version of torch begin in `private.py`.

A call with tensors takes one of four dispatch paths. `dispatch_paths.py` chooses it.

| path | for | where | what happens |
| --- | --- | --- | --- |
| direct | plain tensors | `framework.py` | The function calls the native module. |
| gradient | tensors that need one | `gradient.py` | Likewise, and the results get a node in autograd's graph. |
| operator | compilers, transforms, modes | `operators/` | torch's dispatcher calls the native module. |
| sharded | a `DTensor` | `sharded/` | The function is called again, with this rank's rows or their candidates. |

The last three paths share `calls/`. The gradient and operator paths share `derivatives/`, and all four `storage.py`.
The first two import neither SymPy, Dynamo nor Inductor, which take seconds, and fail without a cache folder.

Five files do not import torch, so that any program can import them: `private.py` finds torch's private names,
`probes.py` tells what a value is, and `timing.py` and `variable.py` serve the
commands.
"""
