# shellcheck shell=bash
# The lints of .ci/run. Each finds its files by itself, also those that git does not track yet.

# sources PATHSPEC...: prints the files that exist and that git does not ignore.
sources() {
  local file
  git ls-files --cached --others --exclude-standard -- "$@" | while read -r file; do
    [ ! -f "$file" ] || echo "$file"
  done
}

# own_workspaces PATHSPEC...: prints those of these manifests that have a Cargo workspace of their own.
own_workspaces() {
  sources "$@" | xargs -r grep -l '^\[workspace\]'
}

rust_format() {
  local manifest
  cargo fmt --all --check || return 1
  for manifest in $(own_workspaces '*/Cargo.toml'); do
    if differs_from_last_release "${manifest%/*}"; then
      cargo fmt --manifest-path "$manifest" --check || return 1
    fi
  done
}

# differs_from_last_release FOLDER: a lock file does not count, because it follows the workspace's dependencies.
differs_from_last_release() {
  local commit files=("$1" ":!$1/Cargo.lock" ":!*.md")
  commit=$(call tools/releases.py 'print(LAST.commit)')
  ! git diff --quiet "$commit" -- "${files[@]}" || [ -n "$(git ls-files --others --exclude-standard -- "${files[@]}")" ]
}

# workspace_clippy [FLAG...]
workspace_clippy() {
  cargo clippy --workspace --all-targets "$@" -- -D warnings
}

# metadata_of CRATE: reads Cargo's messages in JSON, and prints the file with a library's metadata.
metadata_of() {
  grep '"profile":{[^}]*"test":false' | grep -o "[^\"]*/lib$1-[0-9a-f]*\.rmeta"
}

# The fuzz targets depend on most of the server. Cargo would check all of it again, so this reuses what the workspace's clippy has left.
fuzz_clippy() {
  local out=${target:?}/own-workspaces fuzzed libfuzzer file
  fuzzed=$(workspace_clippy --message-format=json | metadata_of quorate_fuzzed) || return 1
  # Nothing is linked, and with this variable libFuzzer's C++ is not compiled.
  libfuzzer=$(CUSTOM_LIBFUZZER_PATH=unused/libfuzzer.a cargo check --manifest-path fuzz/Cargo.toml --target-dir "$out" \
    --package libfuzzer-sys --message-format=json-render-diagnostics | metadata_of libfuzzer_sys) || return 1
  for file in $(sources 'fuzz/*.rs'); do
    clippy-driver "$file" --edition 2024 --emit metadata --out-dir "$out/fuzz" -D warnings \
      --extern "quorate_fuzzed=$fuzzed" -L "dependency=${fuzzed%/*}" \
      --extern "libfuzzer_sys=$libfuzzer" -L "dependency=${libfuzzer%/*}" || return 1
  done
}

# These workspaces check their dependencies again, which takes minutes. So only those with new code are linted.
lints_of_own_workspaces() {
  local manifest folder
  for manifest in $(own_workspaces fuzz/Cargo.toml 'benches/*/Cargo.toml'); do
    folder=${manifest%/*}
    if ! differs_from_last_release "$folder"; then
      echo "$folder is as in the last release"
    elif [[ ${tier:?} != full && $folder == fuzz ]]; then
      fuzz_clippy || return 1
    else
      cargo clippy --manifest-path "$manifest" --target-dir "$target/own-workspaces" --all-targets -- -D warnings || return 1
    fi
  done
}

# script_lints ruff|mypy|shellcheck
script_lints() {
  PYTHONPATH=tools python3 .ci/script_lints.py "$1"
}

# go vet compiles all dependencies for their types, and needs no good code for that.
go_lints() {
  local module
  for module in $(sources go.mod '*/go.mod'); do
    (cd "$(dirname "$module")" && gofmt -e -d . && [ -z "$(gofmt -l .)" ] &&
      CGO_ENABLED=0 go vet -gcflags='all=-N -l -dwarf=false' ./...) || return 1
  done
}

# The configuration is copied, because its imports are looked for beside it.
javascript_lints() {
  local modules
  modules=$(installed node_modules_with eslint eslint@10.17.0 @eslint/js@10.0.1 globals@17.15.0) &&
    cp tests/page/eslint.config.mjs "$modules/.." &&
    "$modules/.bin/eslint" -c "$modules/../eslint.config.mjs" benches/*.cjs crates tests
}

# The library's JavaScript is checked in, so that npm installs it without a compiler. QUORATE_RECORD=1 renews it.
typescript_lints() {
  local modules copy
  modules=$(installed node_modules_with typescript typescript@6.0.3 @types/node@20.19.25 eslint@10.17.0 typescript-eslint@8.80.0) &&
    copy=$modules/../library && rm -rf "$copy" && cp -r sdk/typescript "$copy" && rm -rf "$copy/generated" &&
    (cd "$copy" && ../node_modules/.bin/tsc && ../node_modules/.bin/eslint src) || return 1
  [ -z "${QUORATE_RECORD-}" ] || cp -r "$copy/generated" sdk/typescript
  diff -r "$copy/generated" sdk/typescript/generated
}

# Lanes

quick_lints() {
  run "format" rust_format
  run "lints of Python" script_lints ruff
  run "types of Python" script_lints mypy
  run "lints of shell scripts" script_lints shellcheck
  run "lints of JavaScript" javascript_lints
  run "types and lints of TypeScript" typescript_lints
  run "licences and bans" cargo_deny --workspace --locked check licenses bans sources
}

# These compile much if their caches are empty, so they belong in a lane with a low priority.
slow_lints() {
  run "lints of Go" go_lints
  run "lints of fuzz and benches" lints_of_own_workspaces
}
