# `ruby formula.rb FORMULA PLATFORM` prints the address and the checksum that a formula has for a platform such as
# `macos-arm64`. It stands in for Homebrew, and knows only the words that Shoal's formula uses.
SYSTEM, PROCESSOR = ARGV[1].split("-")
FOUND = []

class Formula
  class << self
    %i[desc homepage version license test].each { |word| define_method(word) { |*| } }
    %i[url sha256].each { |word| define_method(word) { |value| FOUND << value } }
    { on_macos: "macos", on_linux: "linux", on_intel: "amd64", on_arm: "arm64" }.each do |word, name|
      define_method(word) { |&block| block.call if [SYSTEM, PROCESSOR].include?(name) }
    end
  end
end

load ARGV[0]
Shoal.instance_method(:install)
puts FOUND.join(" ")
