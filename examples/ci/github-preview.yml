# Deploys each pull request as a preview, and removes that when the pull request is closed.
# Copy it to .github/workflows, and put the repository that you got Shoal from in place of OWNER/shoal.
# docs/guides/ci.md says how to add the user and the two variables.
name: Preview

# Never use pull_request_target: it would deploy untrusted code with the permissions of this repository.
on:
  pull_request:
    types: [opened, reopened, synchronize, closed]

permissions:
  contents: read
  id-token: write

concurrency: preview-${{ github.event.number }}

jobs:
  deploy:
    # GitHub gives the pull request of a fork no token.
    if: github.event.action != 'closed' && github.event.pull_request.head.repo.id == github.event.repository.id
    runs-on: ubuntu-latest
    timeout-minutes: 30
    environment:
      name: preview
      url: ${{ steps.shoal.outputs.url }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: OWNER/shoal/action@v0.4.0
        id: shoal
        env:
          # The Compose file has `${SITE:-shop.example.com}` as the host of its route.
          SITE: pr-${{ github.event.number }}.preview.example.com
        with:
          address: ${{ vars.SHOAL_ADDRESS }}
          release-key: ${{ vars.SHOAL_RELEASE_KEY }}
          stack: pr-${{ github.event.number }}
          expires: 3d

  remove:
    if: github.event.action == 'closed' && github.event.pull_request.head.repo.id == github.event.repository.id
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: OWNER/shoal/action@v0.4.0
        with:
          address: ${{ vars.SHOAL_ADDRESS }}
          release-key: ${{ vars.SHOAL_RELEASE_KEY }}
          stack: pr-${{ github.event.number }}
          command: remove
