// Runs in a page, and returns what makes it hard to read.
() => {
  const faults = []
  const width = document.documentElement.clientWidth
  if (document.documentElement.scrollWidth > width) faults.push('the page scrolls sideways')
  for (const table of document.querySelectorAll('.table')) {
    if (table.scrollWidth > table.clientWidth) faults.push(`a table scrolls sideways: ${table.innerText.slice(0, 40)}`)
  }
  for (const value of document.querySelectorAll('.record .value')) {
    const own = value.getBoundingClientRect().width
    if (own && own < Math.min(0.8 * width, 400)) faults.push(`a value is ${own} pixels wide`)
  }

  // A canvas turns every notation of a colour into bytes.
  const canvas = new OffscreenCanvas(1, 1).getContext('2d', { willReadFrequently: true })
  const luminance = colour => {
    canvas.fillStyle = colour
    canvas.fillRect(0, 0, 1, 1)
    const [red, green, blue] = [...canvas.getImageData(0, 0, 1, 1).data]
      .map(byte => byte <= 10 ? byte / 255 / 12.92 : ((byte / 255 + 0.055) / 1.055) ** 2.4)
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue
  }
  const background = element => {
    const colour = getComputedStyle(element).backgroundColor
    return colour === 'rgba(0, 0, 0, 0)' ? background(element.parentElement) : colour
  }
  const checked = new Set()
  for (const element of document.body.querySelectorAll('*')) {
    const hasText = [...element.childNodes].some(node => node instanceof Text && node.data.trim())
    if (!hasText || !element.checkVisibility()) continue
    const style = getComputedStyle(element)
    const colours = [element instanceof SVGElement ? style.fill : style.color, background(element)]
    if (checked.has(String(colours))) continue
    checked.add(String(colours))
    // WCAG 2, level AA.
    const [dark, light] = colours.map(luminance).sort((a, b) => a - b)
    if ((light + 0.05) / (dark + 0.05) < 4.5) faults.push(`"${element.textContent}" has too little contrast`)
  }
  const isDark = matchMedia('(prefers-color-scheme: dark)').matches
  if (isDark !== luminance(background(document.body)) < 0.5) faults.push('the colour scheme is ignored')
  return faults
}
