"""torch's calls that need a gradient but no operator, and the checks and derivatives that the operators share.

Nothing here imports SymPy, Dynamo or Inductor outside a trace. They take seconds, and fail without a cache folder.
"""

import torch

from .._versions import require

require(torch, "a gradient, a trace or an operator")
