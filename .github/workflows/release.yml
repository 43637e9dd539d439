name: Release

# A tag such as v0.3.0 drafts a release with the tarballs and wheels. A manual run only builds them.
on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  tarball:
    strategy:
      matrix:
        include:
          - { arch: x86_64, runner: ubuntu-24.04 }
          - { arch: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    # The binary needs a glibc at least as new as the one it is built with. This image has 2.28, like RHEL 8.
    container:
      image: quay.io/pypa/manylinux_2_28_${{ matrix.arch }}
      options: --init
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      # OpenSSL's build needs Perl's core modules. rustup takes the version from rust-toolchain.toml.
      - name: Install the build tools
        run: |
          dnf install --assumeyes perl-core
          curl --proto '=https' --fail --silent --show-error https://sh.rustup.rs | sh -s -- -y --profile minimal --default-toolchain none
          "$HOME/.cargo/bin/rustup" toolchain install
          printf '%s\n' "$HOME/.cargo/bin" /opt/python/cp312-cp312/bin >> "$GITHUB_PATH"
      # The checkout belongs to the runner's user, and the container runs as root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Check that the tag names the version
        if: github.ref_type == 'tag'
        run: cargo pkgid --package squall-cli | grep --line-regexp ".*@${GITHUB_REF_NAME#v}"
      - run: cargo xtask dist
      - name: Run the demo from the tarball
        run: |
          folder=$(mktemp --directory)
          tar --extract --strip-components=1 --directory "$folder" --file target/tarball/*.tar.gz
          cd "$folder" && ./squall demo --for 5s
      - name: Install the wheel on this glibc
        run: python3 -m pip install target/tarball/*.whl && squall --version
      - uses: actions/upload-artifact@v4
        with:
          name: tarball-${{ matrix.arch }}
          path: |
            target/tarball/*.tar.gz
            target/tarball/*.whl
          if-no-files-found: error

  draft:
    if: github.ref_type == 'tag'
    needs: tarball
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - run: sha256sum -- *.tar.gz *.whl > SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." -- *.tar.gz *.whl SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
