name: Deploy to Shoal
description: Installs the client, logs in, shows the plan, and deploys a stack from its Compose file. No registry is needed.

inputs:
  address:
    description: The cluster's address, as `shoal user add` prints it (shoal://HOST:PORT/PIN). It is not a secret.
    required: true
  stack:
    description: The name of the stack. It is needed unless `target` gives it.
  target:
    description: One of the `x-targets` of the Compose file. `address` still selects the cluster.
  release-key:
    description: The public key with which Shoal's releases are signed. It is listed in the release notes.
    required: true
  token:
    description: "A token from `shoal token create`. Without one, the job logs in by OIDC, and needs `id-token: write`."
  user:
    description: The user to log in as, if the job matches several users.
  command:
    description: "`deploy`, `plan` to change nothing, or `remove`."
    default: deploy
  files:
    description: The Compose files, one on each line. By default they are found as Compose finds them.
  expires:
    description: Makes the stack a preview, which is removed this long after its last deployment, such as `3d`.
  variables:
    description: "Which values to use if the job's `.env`, env file or secret file differs from what the cluster has stored: `local` or `stored`."
  arguments:
    description: Further arguments of `shoal stack deploy`, one on each line.
  working-directory:
    description: The project's directory.
    default: .
  version:
    description: The version of the client. The default is that of this action.
  release-url:
    description: The base URL of that release's files. The default is this action's repository.

outputs:
  url:
    description: The address of the stack's first route, or nothing if it has none.
    value: ${{ steps.shoal.outputs.url }}

# Inputs reach the shell only as variables, so no text in them is ever run.
runs:
  using: composite
  steps:
    - name: Install the client
      shell: bash
      run: '"$GITHUB_ACTION_PATH/install.sh"'
      env:
        INPUT_VERSION: ${{ inputs.version }}
        INPUT_RELEASE_KEY: ${{ inputs.release-key }}
        INPUT_RELEASE_URL: ${{ inputs.release-url }}
        ACTION_REPOSITORY: ${{ github.action_repository }}
    - name: Log in and deploy
      id: shoal
      shell: bash
      working-directory: ${{ inputs.working-directory }}
      run: '"$GITHUB_ACTION_PATH/deploy.sh"'
      env:
        INPUT_ADDRESS: ${{ inputs.address }}
        INPUT_STACK: ${{ inputs.stack }}
        INPUT_TARGET: ${{ inputs.target }}
        INPUT_TOKEN: ${{ inputs.token }}
        INPUT_USER: ${{ inputs.user }}
        INPUT_COMMAND: ${{ inputs.command }}
        INPUT_FILES: ${{ inputs.files }}
        INPUT_EXPIRES: ${{ inputs.expires }}
        INPUT_VARIABLES: ${{ inputs.variables }}
        INPUT_ARGUMENTS: ${{ inputs.arguments }}
