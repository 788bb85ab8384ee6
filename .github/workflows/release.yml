# Builds the packages of a tag and attaches them to a draft release. See "Releases" in CONTRIBUTING.md.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  advisories:
    uses: ./.github/workflows/advisories.yml

  package:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    # The packages need this distribution's C library or a newer one.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --cgroupns host
      volumes: [/var/lib/docker]
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Check that the tag is the workspace's version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: ./.github/actions/prepare
      - run: make test-package PGO=1
      - name: Export the image
        working-directory: dist
        run: |
          version=${GITHUB_REF_NAME#v}
          image=twinkeep-$version-image-$(uname -m).tar.gz
          docker save "twinkeep:$version" | gzip -n >"$image"
          sha256sum "$image" >>SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist
          if-no-files-found: error

  publish:
    needs: [ci, advisories, package]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      attestations: write
      contents: write
      id-token: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: dist
      - run: sha256sum --check SHA256SUMS
      - uses: actions/attest-build-provenance@v2
        with:
          subject-path: "*"
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Twinkeep ${GITHUB_REF_NAME#v}" --notes "" ./*
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
