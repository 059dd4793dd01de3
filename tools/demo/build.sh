# shellcheck shell=bash
# Finds or builds the program for the demo.

# is_current FILE: true if the program is newer than all source files.
is_current() {
    local libraries
    # The folders of the libraries that the workspace publishes, which are those of the program.
    mapfile -t libraries < <(sed -n 's/.* version = .* path = "\([^"]*\)".*/\1/p' Cargo.toml)
    [ -x "$1" ] && [ -z "$(find Cargo.lock Cargo.toml build.rs src "${libraries[@]}" -type f -newer "$1" -print -quit)" ]
}

# The demo builds only the features that it needs, which saves a quarter of the build time. Programs
# with and without support for ZooKeeper are kept under different names.
features=()
demo_bin=$target/demo/keyway
if $zookeeper; then
    features=(--features zookeeper)
    demo_bin=$target/demo/keyway-zookeeper
fi

# Sets KEYWAY_BIN to a program that was built from the current sources, or to an installed one.
find_keyway() {
    for KEYWAY_BIN in "$target/release/keyway" "$demo_bin" "$target/demo/keyway-zookeeper" "$target/debug/keyway"; do
        if is_current "$KEYWAY_BIN"; then return; fi
    done
    # An outdated build means that the user works on the sources, and wants to see them run.
    if [ -e "$target/demo" ] || [ -e "$target/release/keyway" ] || [ -e "$target/debug/keyway" ]; then return 1; fi
    KEYWAY_BIN=$(command -v keyway) && say "Using $KEYWAY_BIN"
}

# Prints the flags that shorten the build of the C libraries.
quick_c_flags() {
    # zstd otherwise forces inlining even without optimization. Nobody reads the warnings about C libraries.
    local flags=(-DZSTD_NO_INLINE -w)
    # GCC only tracks macros for its messages. Clang refuses this flag.
    local untracked_macros=-ftrack-macro-expansion=0
    if "${CC:-cc}" "$untracked_macros" -E - </dev/null >/dev/null 2>&1; then flags+=("$untracked_macros"); fi
    echo "${flags[*]}"
}

# Builds the program, with the progress display of Cargo, and sets KEYWAY_BIN.
build_keyway() {
    bash .ci/packages cc:build-essential
    command -v cargo >/dev/null ||
        die 'cargo is missing; install it from https://rustup.rs, then run ./demo again'
    say 'Building Keyway without optimization. The first build takes about two minutes on two cores.'
    # A release has the small variant of aws-lc too, which leaves out large tables and the code for AVX-512.
    CFLAGS="${CFLAGS-} $(quick_c_flags)" AWS_LC_SYS_SMALL=1 bash .ci/compile \
        build --profile quick --locked --package keyway --no-default-features "${features[@]}" ||
        die 'the build has failed'
    KEYWAY_BIN=$demo_bin
    mkdir -p "$target/demo"
    # Another demo may be running the old file, which cannot be overwritten.
    rm -f "$KEYWAY_BIN"
    cp "$target/quick/keyway" "$KEYWAY_BIN"
}
