# Builds the manual with .ci/site, and publishes that of main to GitHub Pages.
name: site
on:
  push: {branches: [main]}
  pull_request:
permissions: {contents: read}
concurrency: site-${{ github.ref }}
jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
      - run: cargo install --locked mdbook@0.5.4
      - run: .ci/site
      - uses: actions/upload-pages-artifact@v3
        with: {path: target/site/book}
  publish:
    if: github.event_name == 'push'
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions: {pages: write, id-token: write}
    environment:
      name: github-pages
      url: ${{ steps.pages.outputs.page_url }}
    steps:
      - id: pages
        uses: actions/deploy-pages@v4
