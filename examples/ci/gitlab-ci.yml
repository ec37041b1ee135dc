# Deploys the default branch, and each merge request as a preview. Copy it to .gitlab-ci.yml.
# docs/guides/ci.md says how to add the users and the variables SHOAL_ADDRESS, SHOAL_AUDIENCE and SHOAL_RELEASE_KEY.
variables:
  # Put the repository that you got Shoal from in place of OWNER/shoal.
  SHOAL_RELEASE_URL: https://github.com/OWNER/shoal/releases/download/v0.4.0

.shoal:
  image: debian:stable-slim
  timeout: 30 minutes
  id_tokens:
    SHOAL_ID_TOKEN:
      aud: $SHOAL_AUDIENCE
  before_script:
    - apt-get update -qq && apt-get install -qq --yes ca-certificates curl git minisign
    - cd "$(mktemp -d)"
    - curl -fsSL --remote-name-all "$SHOAL_RELEASE_URL/"{install.sh,SHA256SUMS,SHA256SUMS.minisig}
    - minisign -Vm SHA256SUMS -P "$SHOAL_RELEASE_KEY"
    - sha256sum --check --ignore-missing SHA256SUMS
    - sh install.sh
    - cd "$CI_PROJECT_DIR"
    - SHOAL_TOKEN=$(shoal user login --ci --print-token "$SHOAL_ADDRESS")
    - export SHOAL_TOKEN SHOAL_HOST=$SHOAL_ADDRESS

production:
  extends: .shoal
  resource_group: production
  rules:
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
  environment:
    name: production
    url: https://shop.example.com
  script:
    - shoal stack deploy --plan shop
    - shoal stack deploy shop

preview:
  extends: .shoal
  resource_group: mr-$CI_MERGE_REQUEST_IID
  rules:
    - if: $CI_MERGE_REQUEST_SOURCE_PROJECT_ID == $CI_PROJECT_ID
  variables:
    # The Compose file has `${SITE:-shop.example.com}` as the host of its route.
    SITE: mr-$CI_MERGE_REQUEST_IID.preview.example.com
  environment:
    name: preview/$CI_MERGE_REQUEST_IID
    url: https://$SITE
    on_stop: remove-preview
  script:
    - shoal stack deploy --plan --expires 3d "mr-$CI_MERGE_REQUEST_IID"
    - shoal stack deploy --expires 3d "mr-$CI_MERGE_REQUEST_IID"

# GitLab runs it when the merge request is merged or closed.
remove-preview:
  extends: .shoal
  resource_group: mr-$CI_MERGE_REQUEST_IID
  rules:
    - if: $CI_MERGE_REQUEST_SOURCE_PROJECT_ID == $CI_PROJECT_ID
      when: manual
      allow_failure: true
  variables:
    GIT_STRATEGY: none
  environment:
    name: preview/$CI_MERGE_REQUEST_IID
    action: stop
  script:
    - shoal stack rm "mr-$CI_MERGE_REQUEST_IID"
