// What the programs take on the command line: the same names as our own benchmark.
//
//   PROGRAM [--distribution NAME]... [--lengths NAME]... [--contract NAME]... [--options NAME+NAME]...
//   [--dependent-launches] [dtype,segments,length,k]... [--job NAME [dtype,segments,length,k]...]...
#pragma once
#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <iterator>
#include <map>
#include <string>
#include <vector>

enum class Distribution {
    Normal,
    UniformBits,
    Sorted,
    Reversed,
    AllEqual,
    Clustered,
    FewDistinct,
    Masked,
    RunningSum,
    Period64,
    Period1024,
    Period4096,
    Period520,
    Ramp,
    Window,
    PlateauZero,
    PlateauInf,
    Peaked,
    OneNan,
    OneInf,
    Probabilities,
    WholeNumbers,
    Levels
};
inline const std::string DISTRIBUTIONS[] = {
    "normal",       "uniform-bits", "sorted",      "reversed",     "all-equal",   "clustered",
    "few-distinct", "masked",       "running-sum", "period-64",    "period-1024", "period-4096",
    "period-520",   "ramp",         "window",      "plateau-zero", "plateau-inf", "peaked",
    "one-nan",      "one-inf",      "probabilities", "whole-numbers", "levels"};

// nondet: any set; det: a reproducible one; smaller: ties go to the smaller index. Unsorted where nothing is
// said of the order.
inline const std::string CONTRACTS[] = {"nondet", "det", "smaller", "nondet-sorted", "smaller-stable"};
inline const std::string LENGTHS[] = {"full",  "full-on-device", "uniform", "short",
                                      "mixed", "causal",         "packed"};

struct Shape {
    std::string dtype;
    long segments, length, k;

    std::string text() const {
        return dtype + "," + std::to_string(segments) + "," + std::to_string(length) + "," +
               std::to_string(k);
    }
};

// Plain selections and prefills count as jobs of these names, and take the shapes before any `--job`.
inline const std::string SELECTIONS = "", PREFILLS = "prefill";

struct Arguments {
    std::vector<Distribution> distributions;
    std::vector<std::string> all_lengths, contracts;
    // Whether a call with a page table is asked for, and one without.
    bool wants_pages = false, wants_raw = false;
    // The same with starts. No program has other options.
    bool wants_paged_prefill = false, wants_raw_prefill = false;
    bool dependent_launches = false;
    // By the job.
    std::map<std::string, std::vector<Shape>> shapes;

    // Those of the measurement at hand.
    Distribution distribution = Distribution::Normal;
    std::string lengths = "full";

    // Whether segments have lengths of their own, which the GPU reads.
    bool is_ragged() const { return lengths != "full"; }
    bool wants(const std::string& contract) const {
        return std::find(contracts.begin(), contracts.end(), contract) != contracts.end();
    }
    const std::string& distribution_name() const { return DISTRIBUTIONS[int(distribution)]; }
};
inline Arguments arguments;

[[noreturn]] inline void refuse(const std::string& why) {
    fprintf(stderr, "%s\n", why.c_str());
    exit(2);
}

// The place of `name` among `names`; the program ends if it is not there.
template <size_t N>
int place(const std::string (&names)[N], const std::string& name) {
    auto found = std::find(std::begin(names), std::end(names), name);
    if (found == std::end(names)) {
        refuse("`" + name + "` is not known");
    }
    return int(found - std::begin(names));
}

inline Shape parse_shape(const std::string& text) {
    char dtype[16];
    Shape shape;
    int fields = sscanf(text.c_str(), "%15[^,],%ld,%ld,%ld", dtype, &shape.segments, &shape.length, &shape.k);
    if (fields != 4) {
        refuse("`" + text + "` is not dtype,segments,length,k");
    }
    shape.dtype = dtype;
    return shape;
}

inline void ask_for(const std::string& options) {
    bool has_pages = options.find("pages") != std::string::npos;
    if (options.find("starts") == std::string::npos) {
        (has_pages ? arguments.wants_pages : arguments.wants_raw) = true;
    } else {
        (has_pages ? arguments.wants_paged_prefill : arguments.wants_raw_prefill) = true;
    }
}

inline void parse_arguments(int count, char** values) {
    std::string job = SELECTIONS;
    for (int i = 1; i < count; i++) {
        std::string name = values[i];
        if (name.rfind("--", 0) != 0) {
            arguments.shapes[job].push_back(parse_shape(name));
            continue;
        }
        if (name == "--dependent-launches") {
            arguments.dependent_launches = true;
            continue;
        }
        if (++i == count) {
            refuse(name + " needs a value");
        }
        std::string value = values[i];
        if (name == "--distribution") {
            arguments.distributions.push_back(Distribution(place(DISTRIBUTIONS, value)));
        } else if (name == "--lengths") {
            arguments.all_lengths.push_back(LENGTHS[place(LENGTHS, value)]);
        } else if (name == "--options") {
            ask_for(value);
        } else if (name == "--job") {
            job = value;
        } else if (name == "--contract") {
            arguments.contracts.push_back(CONTRACTS[place(CONTRACTS, value)]);
        } else {
            refuse("there is no option " + name);
        }
    }
    if (arguments.contracts.empty()) {
        arguments.contracts = {"nondet"};
    }
    if (arguments.distributions.empty()) {
        arguments.distributions = {Distribution::Normal};
    }
    if (arguments.all_lengths.empty()) {
        arguments.all_lengths = {"full"};
    }
    if (!arguments.wants_raw_prefill && !arguments.wants_paged_prefill) {
        arguments.wants_raw |= !arguments.wants_pages;
        return;
    }
    arguments.shapes[PREFILLS] = arguments.shapes[SELECTIONS];
    if (!arguments.wants_raw && !arguments.wants_pages) {
        arguments.shapes[SELECTIONS].clear();
    }
}
