# Homebrew's formula for Shoal. Each release has its own.
class Shoal < Formula
  desc "Container engine and orchestrator for a few servers"
  homepage "@HOMEPAGE@"
  version "@VERSION@"
  license "Apache-2.0"

@ARCHIVES@
  def install
    bin.install "shoal"
    generate_completions_from_executable(bin/"shoal", "completion")
  end

  test do
    assert_match version.to_s, shell_output("#{bin}/shoal --version")
  end
end
