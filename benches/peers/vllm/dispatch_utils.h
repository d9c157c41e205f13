// Stands in for vLLM's header of this name, which needs torch. Its top-k uses nothing of it.
#pragma once
