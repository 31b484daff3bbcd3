"""Writes the files for `runi-cli/tests/cli/shapes` with programs that know nothing of Runi.

    pip install openpyxl xlsxwriter xlwt odfpy msoffcrypto-tool && python make.py

It also needs `iconv`.
"""

import gzip
import io
import os
import struct
import subprocess
import zipfile
from datetime import date, datetime, time

import openpyxl
import xlsxwriter
import xlwt
from msoffcrypto.format.ooxml import OOXMLFile
from odf import office, opendocument, table, text
from openpyxl.utils.datetime import CALENDAR_MAC_1904

os.chdir(os.path.dirname(os.path.abspath(__file__)))

# One report in all formats: a title, a header over two rows, merged cells, an empty row, errors, and a total.
ERROR, FORMULA = "#DIV/0!", "=D5*2"
REPORT = [
    ["Sales in spring"],
    [],
    ["region", "day", "sold", None, "note"],
    [None, None, "units", "amount", None],
    ["North", date(2026, 3, 4), 3, 0.1 + 0.2, 'two\nlines & "\\"'],
    [None, "5.3.2026", " 4 ", 100.1 - 100, 1001],
    [],
    ["South", "March 6th, 2026", 5, 7.5, ERROR],
    ["West", date(2026, 3, 7), 6, FORMULA, None],
    ["East", "8.3.26", 7, 1 / 3, None],
    ["Süd", date(2026, 3, 9), 8, 20, None],
    [None, date(2026, 3, 10), 9, None, None],
    ["Total", None, 42],
]
# The first and the last row and column of each area, from 0.
MERGED = [(0, 0, 0, 4), (2, 3, 0, 0), (2, 3, 1, 1), (2, 2, 2, 3), (2, 3, 4, 4), (4, 5, 0, 0), (10, 11, 0, 0), (10, 11, 3, 3)]
CELLS = [(r, c, value) for r, row in enumerate(REPORT) for c, value in enumerate(row) if value is not None]


def xlsx(name, epoch=None):
    book = openpyxl.Workbook()
    book.epoch = epoch or book.epoch
    book.active.title, book.active.sheet_state = "Old", "hidden"
    sheet = book.create_sheet("Sales")
    book.active = 1
    for r, c, value in CELLS:
        sheet.cell(r + 1, c + 1, value)
    for top, bottom, left, right in MERGED:
        sheet.merge_cells(start_row=top + 1, end_row=bottom + 1, start_column=left + 1, end_column=right + 1)
    times = book.create_sheet("Times")
    times.append(["day", "at", "clock"])
    times.append([46085 - (1462 if epoch else 0), datetime(2026, 3, 4, 23, 59, 59), time(9, 5)])
    times.append(["2026/3/5", "5 Mar 2026 2:30 PM", "12:01 am"])
    times.append(["03/04/2026", None, None])
    times.append([2026, None, None])
    book.save(name)


def xls():
    book = xlwt.Workbook()
    sheet = book.add_sheet("Sales", cell_overwrite_ok=True)
    for area in MERGED:
        sheet.merge(*area)
    for r, c, value in CELLS:
        if value == ERROR:
            sheet.row(r).set_cell_error(c, ERROR)
        elif isinstance(value, date):
            sheet.write(r, c, value, xlwt.easyxf(num_format_str="DD.MM.YYYY"))
        else:
            sheet.write(r, c, xlwt.Formula(value[1:]) if value == FORMULA else value)
    book.save("report.xls")


def ods_cell(value):
    if value == FORMULA:
        return table.TableCell(formula="of:=[.D5]*2")
    if isinstance(value, date):
        return table.TableCell(valuetype="date", datevalue=value.isoformat())
    if isinstance(value, (int, float)):
        return table.TableCell(valuetype="float", value=repr(value))
    cell = table.TableCell(valuetype="string", formula="of:=1/0") if value == ERROR else table.TableCell(valuetype="string")
    comment = office.Annotation()
    comment.addElement(text.P(text="a comment"))
    cell.addElement(comment)
    for line in value.split("\n"):
        cell.addElement(text.P(text=line))
    return cell


def ods(name, rows):
    document, sheet = opendocument.OpenDocumentSpreadsheet(), table.Table(name="Sales")
    for cells, repeats in rows:
        row = table.TableRow(numberrowsrepeated=repeats)
        for cell in cells:
            row.addElement(cell)
        sheet.addElement(row)
    document.spreadsheet.addElement(sheet)
    document.save(name)


def report_cell(r, c, value):
    area = next((area for area in MERGED if area[0] <= r <= area[1] and area[2] <= c <= area[3]), None)
    cell = ods_cell(value) if value is not None else table.CoveredTableCell() if area else table.TableCell()
    if area and value is not None:
        cell.setAttribute("numberrowsspanned", area[1] - area[0] + 1)
        cell.setAttribute("numbercolumnsspanned", area[3] - area[2] + 1)
    return cell


xlsx("report.xlsx")
xlsx("report_1904.xlsx", CALENDAR_MAC_1904)
xls()
rows = [([report_cell(r, c, value) for c, value in enumerate(row)], 1) for r, row in enumerate(REPORT)]
ods("report.ods", rows + [([table.TableCell(numbercolumnsrepeated=16384)], 1048000)])

with xlsxwriter.Workbook("formulas.xlsx") as book:
    sheet = book.add_worksheet()
    sheet.write_row(0, 0, ["id", "name"])
    sheet.write_formula(1, 0, "=1+1", None, 2)
    sheet.write_formula(1, 1, '="a"&"b"', None, "ab")
    sheet.write_formula(2, 0, "=1+2")
    sheet.write(3, 0, 4)
    sheet.write_formula(3, 1, "=NA()", None, "#N/A")
    sheet.write(1048575, 16383, "the last cell")

with open("formulas.xlsx", "rb") as plain, open("password.xlsx", "wb") as encrypted:
    OOXMLFile(plain).encrypt("secret", encrypted)

# Even a ZIP bomb is large until gzip has packed it again.
bomb = io.BytesIO()
with zipfile.ZipFile("formulas.xlsx") as source, zipfile.ZipFile(bomb, "w", zipfile.ZIP_DEFLATED) as target:
    for part in source.namelist():
        target.writestr(part, source.read(part) + b" " * (48 << 20) * part.endswith("sharedStrings.xml"))
with open("bomb.xlsx.gz", "wb") as file:
    file.write(gzip.compress(bomb.getvalue(), mtime=0))

wide = ods_cell("x" * 1000)
wide.setAttribute("numbercolumnsrepeated", 1000)
ods("bomb.ods", [([ods_cell("id"), ods_cell("name")], 1), ([wide], 1000000)])

with open("utf-16.csv", "wb") as file:
    rows = "id,name\n1,Zoë 😀\n"
    subprocess.run(["iconv", "-f", "UTF-8", "-t", "UTF-16"], input=rows.encode(), stdout=file, check=True)

# Sheets whose header is hard to find: their rows, and their merged areas.
NAMES, RECORDS = ["id", "name", "amount"], [[n, f"n{n}", n * 1.5] for n in range(1, 6)]
HEADERS = {
    "remark": ([["Report", "by Ann", "draft"], [], NAMES, *RECORDS, [], ["Total", None, 22.5]], []),
    "dated": ([["Exported", datetime(2026, 1, 2), "Ann"], NAMES, *RECORDS], []),
    "index": ([[None, "name", "amount"], *RECORDS], []),
    "unmerged": ([["id", "sold", None], [None, "name", "amount"], *RECORDS], []),
    "group": ([[None, "sold"], NAMES, *RECORDS], ["B1:C1"]),
    "texts": ([["name", None, "city"], ["Ann", "x", "Rome"], ["Bo", "y", "Oslo"]], ["A1:B1"]),
    "values": ([["at", "typed", "stored"], [datetime(2026, 1, 1), "1.234,50", 2.5], [datetime(2026, 1, 1, 9), 7.5, 4.25]], []),
}
book = openpyxl.Workbook()
book.remove(book.active)
for name, (rows, areas) in HEADERS.items():
    sheet = book.create_sheet(name)
    for row in rows:
        sheet.append(row)
    for area in areas:
        sheet.merge_cells(area)
book.save("headers.xlsx")

book = openpyxl.Workbook()
book.active.append(["amount", "day"])
GENERAL_FORMATS = ["G/標準", "G/通用格式", "[Red]G/표준"]
for format_code in GENERAL_FORMATS:
    book.active.append([46085.5, date(2026, 3, 4)])
    book.active.cell(book.active.max_row, 1).number_format = format_code
book.save("general.xlsx")

book = xlwt.Workbook()
sheet = book.add_sheet("Amounts")
sheet.write(0, 0, "amount")
sheet.write(0, 1, "day")
for r, format_code in enumerate(GENERAL_FORMATS, 1):
    sheet.write(r, 0, 46085.5, xlwt.easyxf(num_format_str=format_code))
    sheet.write(r, 1, date(2026, 3, 4), xlwt.easyxf(num_format_str="DD.MM.YYYY"))
book.save("general.xls")


class CalculatedString(xlwt.Cell.FormulaCell):
    """A formula with a cached string, which continues in further records if it is long."""

    def __init__(self, row, cached):
        super().__init__(row, 0, 15, xlwt.Formula(f'REPT("{cached[0]}",{len(cached)})'))
        self.cached = cached

    def get_biff_data(self):
        formula = bytearray(super().get_biff_data())
        formula[10] = 0  # The result is a string.
        is_wide = not self.cached.isascii()
        encoding, first = ("utf-16-le", 4110) if is_wide else ("ascii", 8221)
        parts = [(0x0207, struct.pack("<H?", len(self.cached), is_wide) + self.cached[:first].encode(encoding))]
        if self.cached[first:]:
            parts.append((0x003C, bytes([is_wide]) + self.cached[first:].encode(encoding)))
        return bytes(formula) + b"".join(struct.pack("<HH", kind, len(data)) + data for kind, data in parts)


book = xlwt.Workbook()
sheet = book.add_sheet("Strings")
sheet.write(0, 0, "text")
for r, cached in enumerate(["a" * 5000, "b" * 9000, "語" * 5000], 1):
    sheet.row(r).insert_cell(0, CalculatedString(r, cached))
book.save("long_strings.xls")
