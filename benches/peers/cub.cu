// CUB's DeviceBatchedTopK. Shapes without kernels of their own (`cub_constants.cu`) have `-rt` in their
// names: length and k are known at run time, under a static bound. The bound selects among the kernels for
// short segments; the cluster backend goes by the true length.
#include "cub.cuh"
#include "rows.hpp"

constexpr long MOST = 1 << 21;

template <class T, long BOUND, Contract CONTRACT>
double run(const Shape& shape, std::string& fault) {
    namespace args = cuda::args;
    Buffers<T> buffers(shape);
    if (buffers.make() < 0) {
        return -1;
    }
    auto k = args::immediate{int64_t(shape.k), args::bounds<int64_t{1}, int64_t{MOST}>()};
    constexpr auto BOUNDS = args::bounds<1, int(BOUND)>();
    if (arguments.is_ragged()) {
        auto lengths = [&](int rotation) {
            const int* lengths = buffers.lengths_of(rotation);
            return args::deferred_sequence{lengths, BOUNDS, args::bounds(1, int(shape.length))};
        };
        return time_cub<CONTRACT>(buffers, lengths, k, fault);
    }
    return time_cub<CONTRACT>(
        buffers, [&](int) { return args::immediate{int(shape.length), BOUNDS}; }, k, fault);
}

using Run = double (*)(const Shape&, std::string&);

template <class T>
Run run_time(long length, Contract contract) {
    if (contract == Contract::Smaller) {
        return run<T, MOST, Contract::Smaller>;
    }
    if (length <= 256) {
        return run<T, 256, Contract::Nondet>;
    }
    if (length <= 1024) {
        return run<T, 1024, Contract::Nondet>;
    }
    if (length <= 2048) {
        return run<T, 2048, Contract::Nondet>;
    }
    if (length <= 4096) {
        return run<T, 4096, Contract::Nondet>;
    }
    if (length < 8192) {
        return run<T, 8191, Contract::Nondet>;
    }
    return run<T, MOST, Contract::Nondet>;
}

const Constants* find_constants(const Shape& shape) {
    for (auto* all : {&CONSTANTS_1, &CONSTANTS_2}) {
        for (const Constants& one : *all) {
            if (shape.dtype == one.dtype && shape.length == one.length && shape.k == one.k) {
                return &one;
            }
        }
    }
    return nullptr;
}

void list(const Shape& shape, std::vector<Measurement>& all) {
    auto add = [&](Contract contract, std::string name) {
        if (shape.length > MOST) {
            return skip(name, shape, "takes at most 2^21 keys");
        }
        if (shape.dtype != "f32" && shape.dtype != "bf16") {
            return skip(name, shape, "key type");
        }
        const Constants* constants = arguments.is_ragged() ? nullptr : find_constants(shape);
        Run run;
        if (constants) {
            run = contract == Contract::Smaller ? constants->smaller : constants->nondet;
        } else {
            run = shape.dtype == "f32" ? run_time<float>(shape.length, contract)
                                       : run_time<bf16>(shape.length, contract);
            name += "-rt";
        }
        all.push_back({name, shape, [=](std::string& fault) { return run(shape, fault); }});
    };
    if (arguments.wants("nondet")) {
        add(Contract::Nondet, "cub-pairs-nondet");
    }
    // The only deterministic form that it has.
    if (arguments.wants("det") || arguments.wants("smaller")) {
        add(Contract::Smaller, "cub-pairs-smaller");
    }
}

int main(int count, char** values) {
    return run_program(count, values, list);
}
