# Deploys each push to main. Copy it to .github/workflows, and put the repository that you got Shoal from in place of OWNER/shoal.
# docs/guides/ci.md says how to add the user and the two variables.
name: Deploy

on:
  push:
    branches: [main]

permissions:
  contents: read
  id-token: write

concurrency: production

jobs:
  deploy:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    environment:
      name: production
      url: ${{ steps.shoal.outputs.url }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: OWNER/shoal/action@v0.4.0
        id: shoal
        with:
          address: ${{ vars.SHOAL_ADDRESS }}
          release-key: ${{ vars.SHOAL_RELEASE_KEY }}
          stack: shop
